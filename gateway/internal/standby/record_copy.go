package standby

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// maxSealed bounds a stored record.
const maxSealed = 32 << 20

// SealedRecords are the newest record of each site in a bucket, as stored. Copying them needs no
// master key. Each keeps its key, because its encryption is bound to that.
type SealedRecords map[volumelog.SiteKey][]byte

// ReadSealed reads the intact records of a bucket that may be in use.
func ReadSealed(ctx context.Context, b objectstore.Bucket) (all SealedRecords, err error) {
	for range 3 {
		if all, err = readSealed(ctx, b); !errors.Is(err, objectstore.ErrNotFound) { // replaced since the listing
			break
		}
	}
	return all, err
}

func readSealed(ctx context.Context, b objectstore.Bucket) (SealedRecords, error) {
	l, err := list(ctx, b)
	if err != nil {
		return nil, err
	}
	all := SealedRecords{}
	for _, key := range l.ofNodes(recordPrefix, recordTerm) {
		if err := checkSealed(ctx, b, key); errors.Is(err, objectstore.ErrCorrupt) {
			continue // it would hide an intact record in the copy
		} else if err != nil {
			return nil, err
		}
		if all[key], err = b.Get(ctx, key.String(), maxSealed); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// CopyTo stores each record unless b has the same or a later revision, and reads it back. It returns
// the number that it has stored.
func (s SealedRecords) CopyTo(ctx context.Context, b objectstore.Bucket) (copied int, _ error) {
	if len(s) == 0 {
		return 0, nil
	}
	l, err := list(ctx, b)
	if err != nil {
		return 0, err
	}
	for key, body := range s {
		if l.newest(key.Name).Revision >= key.Revision {
			continue
		}
		if err := b.PutIfAbsent(ctx, key.String(), body); err != nil && !errors.Is(err, objectstore.ErrExists) {
			return copied, err
		}
		if stored, err := b.Get(ctx, key.String(), maxSealed); err != nil {
			return copied, err
		} else if !bytes.Equal(stored, body) {
			return copied, fmt.Errorf("%w: %s differs from the source", objectstore.ErrCorrupt, key)
		}
		copied++
	}
	return copied, nil
}
