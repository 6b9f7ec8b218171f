package volumelog

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/isergate/isergate/objectstore"
)

// steady is the bucket of work that takes many requests: a walk over the log, a checkpoint, a purge. One request of thousands that the store
// does not answer, or refuses, is repeated: the work would have to begin anew, and of a long log it would never see the end. It ends soon: a caller
// that tries again for ever is the one who knows how often.
func steady(b objectstore.Bucket) objectstore.Bucket {
	return objectstore.WithRetry(b, objectstore.RetryOptions{Budget: steadyFor, FirstWait: 50 * time.Millisecond, MaxWait: 500 * time.Millisecond})
}

// steadyFor bounds how long a request is repeated. It is a variable for a simulation that has no time.
var steadyFor = 2 * time.Second

// readAttempts is how often bytes are read before they count as damaged.
const readAttempts = 4

// certain repeats a read that finds damage. Bytes change on their way too, and what a caller does about a damaged object, to report it, to
// pass over it or to go without it, is not done on the word of one answer.
func certain(read func() error) (err error) { return certainOf(read, objectstore.ErrCorrupt) }

// certainOf repeats a read that finds one of several kinds of errors.
func certainOf(read func() error, kinds ...error) (err error) {
	for range readAttempts {
		err = read()
		if !isAny(err, kinds) {
			return err
		}
	}
	return err
}

func isAny(err error, kinds []error) bool {
	return slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// confirm returns an error that Is ErrCorrupt if a key that a listing named is not there. Listings have no checksum: one inverted bit in
// them must not make a newer owner, nor an epoch that nobody had.
func confirm(ctx context.Context, b objectstore.Bucket, key string) error {
	_, err := b.Head(ctx, key)
	if errors.Is(err, objectstore.ErrNotFound) {
		return corruptf("a listing names %s, which does not exist", key)
	}
	if err != nil {
		return about("head", key, err)
	}
	return nil
}
