package buckets

import (
	"context"

	"github.com/isergate/isergate/objectstore"
)

type commandKey struct{}

// ForCommands returns a context whose requests wait for a store that throttles. Jobs, uploads and
// hosts' reads retry by themselves.
func ForCommands(ctx context.Context) context.Context {
	return context.WithValue(ctx, commandKey{}, true)
}

// outlasting retries the throttled requests of commands. It leaves puts alone, because only their
// callers can tell whether an object that exists is their own.
type outlasting struct {
	objectstore.Bucket
	retrying objectstore.Bucket
}

func outlastThrottling(b objectstore.Bucket) objectstore.Bucket {
	o := objectstore.StandardRetries()
	o.Budget = 1 // no other failure is retried
	return outlasting{b, objectstore.WithRetry(b, o)}
}

func (b outlasting) of(ctx context.Context) objectstore.Bucket {
	if ctx.Value(commandKey{}) != nil {
		return b.retrying
	}
	return b.Bucket
}

var (
	_ objectstore.PageLister = outlasting{}
	_ objectstore.Wrapper    = outlasting{}
)

// Unwrap lets package objectstore reach the store's settings and locks.
func (b outlasting) Unwrap() objectstore.Bucket { return b.Bucket }

func (b outlasting) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	return b.of(ctx).Get(ctx, key, limit)
}

func (b outlasting) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	return b.of(ctx).GetRange(ctx, key, off, into)
}

func (b outlasting) Head(ctx context.Context, key string) (objectstore.Info, error) {
	return b.of(ctx).Head(ctx, key)
}

func (b outlasting) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	return b.of(ctx).List(ctx, prefix, after, limit)
}

// ListPage passes objectstore.ListPage on. objectstore.Walk retries it.
func (b outlasting) ListPage(ctx context.Context, prefix, token string) ([]objectstore.Info, string, error) {
	return objectstore.ListPage(ctx, b.Bucket, prefix, token)
}

func (b outlasting) Delete(ctx context.Context, keys ...string) error {
	return b.of(ctx).Delete(ctx, keys...)
}
