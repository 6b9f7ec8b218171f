package faulty

import (
	"context"
	"fmt"
	"sync"

	"github.com/isergate/isergate/objectstore"
)

// WithQuota returns b as a store that refuses, with ErrFull, a put that would take the size of all
// its objects above limit(). It lists b at each put, so it sees the changes of other writers. A
// negative limit means none.
func WithQuota(b objectstore.Bucket, limit func() int64) objectstore.Bucket {
	return &quota{Bucket: b, limit: limit}
}

type quota struct {
	objectstore.Bucket
	limit func() int64
	mu    sync.Mutex // orders the puts
}

func (q *quota) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if limit := q.limit(); limit >= 0 {
		q.mu.Lock()
		defer q.mu.Unlock()
		used, err := Used(ctx, q.Bucket)
		if err != nil {
			return err
		}
		if used+int64(len(body)) > limit {
			return fmt.Errorf("put %s: %w", key, objectstore.ErrFull)
		}
	}
	return q.Bucket.PutIfAbsent(ctx, key, body)
}

// Used returns the size of all objects of b.
func Used(ctx context.Context, b objectstore.Bucket) (bytes int64, err error) {
	for after := ""; ; {
		page, err := b.List(ctx, "", after, 1000)
		for _, o := range page {
			bytes, after = bytes+o.Size, o.Key
		}
		if len(page) < 1000 {
			return bytes, err
		}
	}
}
