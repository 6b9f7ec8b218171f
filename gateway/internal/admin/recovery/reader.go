package recovery

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/objectstore"
)

const requestTimeout = 30 * time.Second

var (
	errBudget   = errors.New(`the automatic check has used up its requests: run "isergate recovery check", which has no limit`)
	errReadOnly = errors.New("a recovery check must not change the bucket")
)

// reader is a read-only bucket that allows a limited number of requests.
type reader struct {
	objectstore.Bucket
	limit    int64
	requests atomic.Int64 // including those refused
}

func request[T any](ctx context.Context, r *reader, send func(context.Context) (T, error)) (none T, _ error) {
	if r.requests.Add(1) > r.limit {
		return none, errBudget
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	out, err := send(ctx)
	if err != nil && !errors.Is(err, objectstore.ErrNotFound) && !errors.Is(err, objectstore.ErrArchived) {
		err = storeError{err}
	}
	return out, err
}

// storeError marks a failure of the store, whose own words may quote the access key.
type storeError struct{ error }

func (e storeError) Unwrap() error { return e.error }

func (r *reader) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	return request(ctx, r, func(ctx context.Context) ([]byte, error) { return r.Bucket.Get(ctx, key, limit) })
}

func (r *reader) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	return request(ctx, r, func(ctx context.Context) (int, error) { return r.Bucket.GetRange(ctx, key, off, into) })
}

func (r *reader) Head(ctx context.Context, key string) (objectstore.Info, error) {
	return request(ctx, r, func(ctx context.Context) (objectstore.Info, error) { return r.Bucket.Head(ctx, key) })
}

func (r *reader) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	return request(ctx, r, func(ctx context.Context) ([]objectstore.Info, error) { return r.Bucket.List(ctx, prefix, after, limit) })
}

func (r *reader) PutIfAbsent(context.Context, string, []byte) error { return errReadOnly }
func (r *reader) Delete(context.Context, ...string) error           { return errReadOnly }
