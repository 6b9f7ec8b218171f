package buckets

import (
	"context"
	"crypto/rand"
	"errors"

	"github.com/isergate/isergate/objectstore"
)

// checkBytes is more than any packet holds.
const checkBytes = 16 << 10

// Failing returns the attached buckets whose requests fail, and for each whether uploads do. A full
// store, refused deletions and lost conditional writes are left out, because they are the same for
// every node.
func (b *Set) Failing() (uploads map[string]bool) {
	for url, a := range b.all() {
		a.health.mu.Lock()
		for op, t := range a.health.by {
			if op == objectstore.OpDelete || t.full() || errors.Is(t.err, ErrConditionsLost) {
				continue
			}
			if uploads == nil {
				uploads = map[string]bool{}
			}
			uploads[url] = uploads[url] || op == objectstore.OpPut
		}
		a.health.mu.Unlock()
	}
	return uploads
}

// Check returns why this node cannot use a bucket now, or nil. It reads a missing object, or with
// upload, writes a small one and deletes it. It does not change the bucket's health.
func (b *Set) Check(ctx context.Context, url string, upload bool) error {
	if !b.used(url) {
		return nil
	}
	_, err := b.Open(ctx, url)
	if a := b.attachment(url); err == nil && a.usable() {
		err = check(ctx, a.reserve, upload)
	}
	if err != nil {
		return errors.New(Explain(url, err))
	}
	return nil
}

func check(ctx context.Context, bucket objectstore.Bucket, upload bool) error {
	if !upload {
		if _, err := bucket.Get(ctx, probeKey, 1); !errors.Is(err, objectstore.ErrNotFound) {
			return err
		}
		return nil
	}
	key := "probe/" + rand.Text() + "/check"
	switch err := bucket.PutIfAbsent(ctx, key, make([]byte, checkBytes)); {
	case err == nil, errors.Is(err, objectstore.ErrUnknown):
		_ = bucket.Delete(ctx, key) // a leftover is harmless
		return err
	case errors.Is(err, objectstore.ErrFull):
		return nil
	default:
		return err
	}
}
