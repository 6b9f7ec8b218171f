package request

import (
	"context"
	"errors"
	"slices"

	"github.com/isergate/isergate/objectstore"
)

// Steady is the bucket of work that takes many requests: a walk over the log, a checkpoint, a purge. One request of thousands that the store
// does not answer, or refuses, is repeated: the work would have to begin anew, and of a long log it would never see the end. It follows
// objectstore.StandardRetries.
func Steady(b objectstore.Bucket) objectstore.Bucket { return objectstore.WithRetry(b, Retries) }

// Retries is the policy of Steady. It is a variable for a simulation that has no time.
var Retries = objectstore.StandardRetries()

// readAttempts is how often bytes are read before they count as damaged.
const readAttempts = 4

// Certain repeats a read that finds damage. Bytes change on their way too, and what a caller does about a damaged object, to report it, to
// pass over it or to go without it, is not done on the word of one answer.
func Certain(read func() error) (err error) { return CertainOf(read, objectstore.ErrCorrupt) }

// CertainOf repeats a read that finds one of several kinds of errors.
func CertainOf(read func() error, kinds ...error) (err error) {
	for range readAttempts {
		err = read()
		if !IsAny(err, kinds) {
			return err
		}
	}
	return err
}

func IsAny(err error, kinds []error) bool {
	return slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// Confirm returns an error that Is ErrCorrupt if a key that a listing named is not there. Listings have no checksum: one inverted bit in
// them must not make a newer owner, nor an epoch that nobody had.
func Confirm(ctx context.Context, b objectstore.Bucket, key string) error {
	_, err := b.Head(ctx, key)
	if errors.Is(err, objectstore.ErrNotFound) {
		return Corruptf("a listing names %s, which does not exist", key)
	}
	if err != nil {
		return About("head", key, err)
	}
	return nil
}
