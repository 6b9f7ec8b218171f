package buckets

import (
	"context"

	"github.com/isergate/isergate/objectstore"
)

// Lazy is a bucket that is looked up for each request.
type Lazy struct {
	Location func() string
	// Open returns a shared bucket, which Lazy does not close.
	Open func(ctx context.Context, url string) (objectstore.Bucket, error)
}

// URL implements objectstore.Bucket.
func (l *Lazy) URL() string { return l.Location() }

// PutIfAbsent implements objectstore.Bucket.
func (l *Lazy) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	b, err := l.Open(ctx, l.URL())
	if err != nil {
		return err
	}
	return b.PutIfAbsent(ctx, key, body)
}

// Get implements objectstore.Bucket.
func (l *Lazy) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	b, err := l.Open(ctx, l.URL())
	if err != nil {
		return nil, err
	}
	return b.Get(ctx, key, limit)
}

// GetRange implements objectstore.Bucket.
func (l *Lazy) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	b, err := l.Open(ctx, l.URL())
	if err != nil {
		return 0, err
	}
	return b.GetRange(ctx, key, off, into)
}

// Head implements objectstore.Bucket.
func (l *Lazy) Head(ctx context.Context, key string) (objectstore.Info, error) {
	b, err := l.Open(ctx, l.URL())
	if err != nil {
		return objectstore.Info{}, err
	}
	return b.Head(ctx, key)
}

// List implements objectstore.Bucket.
func (l *Lazy) List(ctx context.Context, prefix, startAfter string, max int) ([]objectstore.Info, error) {
	b, err := l.Open(ctx, l.URL())
	if err != nil {
		return nil, err
	}
	return b.List(ctx, prefix, startAfter, max)
}

// Delete implements objectstore.Bucket.
func (l *Lazy) Delete(ctx context.Context, keys ...string) error {
	b, err := l.Open(ctx, l.URL())
	if err != nil {
		return err
	}
	return b.Delete(ctx, keys...)
}

// Close does nothing.
func (l *Lazy) Close() error { return nil }
