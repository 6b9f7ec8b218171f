package buckets

import (
	"context"
	"sync/atomic"
)

type readsKey struct{}

// CountReads returns a context whose reads from attached buckets are added to bytes.
func CountReads(ctx context.Context, bytes *atomic.Int64) context.Context {
	return context.WithValue(ctx, readsKey{}, bytes)
}

func countRead(ctx context.Context, n int) {
	if bytes, ok := ctx.Value(readsKey{}).(*atomic.Int64); ok {
		bytes.Add(int64(n))
	}
}
