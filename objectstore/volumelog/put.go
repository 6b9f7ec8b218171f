package volumelog

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/isergate/isergate/objectstore"
)

// errTaken: the key holds an object that is not the one that was put.
var errTaken = errors.New("volumelog: the key holds another object")

// putOnce makes key hold exactly body, or says why not: errTaken, or the error of the store when
// it cannot be told. Whenever the store does not answer with success the object is read back: a
// 412 after a retry may be our own write, and so may one of unknown outcome. The first
// bytes decide, because a checksum over all of the object is among them. A store that says that the object is not there answers
// again, after an outage maybe: the put is tried once more.
func putOnce(ctx context.Context, b objectstore.Bucket, key string, body []byte) error {
	want := body[:min(len(body), HeaderBlock)]
	got := make([]byte, len(want))
	for again := false; ; again = true {
		err := b.PutIfAbsent(ctx, key, body)
		if err == nil {
			return nil
		}
		n, rerr := b.GetRange(ctx, key, 0, got)
		switch {
		case rerr == nil && bytes.Equal(got[:n], want):
			return nil
		case rerr == nil:
			return errTaken
		case errors.Is(err, objectstore.ErrExists):
			// Never ErrExists: whose object it is remains unknown.
			return fmt.Errorf("%w: the key is taken, and reading it back: %w", objectstore.ErrUnknown, rerr)
		case again || !errors.Is(rerr, objectstore.ErrNotFound) || objectstore.Classify(err) != objectstore.ClassTransient:
			return err
		}
	}
}

// putNew is putOnce for callers outside the package: a taken key is objectstore.ErrExists.
func putNew(ctx context.Context, b objectstore.Bucket, key string, body []byte) error {
	err := putOnce(ctx, steady(b), key, body)
	if errors.Is(err, errTaken) {
		err = objectstore.ErrExists
	}
	if err != nil {
		return about("put", key, err)
	}
	return nil
}

// PutMark stores a log object without extents, such as the one that opens a clone's first epoch.
// It may be repeated. A different object at its key is objectstore.ErrExists.
func PutMark(ctx context.Context, b objectstore.Bucket, h *Header, keys *Keys) error {
	key, err := keys.forWriting(ctx, b, h.Volume)
	if err != nil {
		return err
	}
	h.setKey(key)
	body, err := encodeMark(h)
	if err != nil {
		return err
	}
	return putNew(ctx, b, LogKey(h.Volume, h.Position()), body)
}
