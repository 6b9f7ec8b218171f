package repoint

import (
	"context"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/objectstore"
)

// Routes sends each volume's requests to the bucket that the catalogue names for it.
type Routes struct {
	State func() catalog.State
	// Open returns the shared bucket of a URL. It is called for every request.
	Open func(ctx context.Context, url string) (objectstore.Bucket, error)

	mu      sync.Mutex // guards applied, and the url of each route
	applied catalog.State
}

// Apply puts the URLs of the current catalogue into effect. It does no I/O. A node of a cluster
// must call it before it serves a volume in a new epoch.
func (r *Routes) Apply() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.applied = r.State()
}

// Of returns the bucket to open a volume with. It leads to url until the catalogue lists the volume.
func (r *Routes) Of(ctx context.Context, id uuid.UUID, url string) (objectstore.Bucket, error) {
	r.Apply()
	b := &route{routes: r, id: id, url: url}
	if _, err := b.target(ctx); err != nil {
		return nil, err
	}
	return b, nil
}

// route is the bucket of one volume.
type route struct {
	routes *Routes
	id     uuid.UUID
	url    string // the last one known
}

func (r *route) target(ctx context.Context) (objectstore.Bucket, error) {
	return r.routes.Open(ctx, r.URL())
}

func (r *route) URL() string {
	r.routes.mu.Lock()
	defer r.routes.mu.Unlock()
	if v := r.routes.applied.VolumeByID(r.id); v != nil {
		r.url = v.Bucket
	}
	return r.url
}

func (r *route) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	b, err := r.target(ctx)
	if err != nil {
		return err
	}
	return b.PutIfAbsent(ctx, key, body)
}

func (r *route) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	b, err := r.target(ctx)
	if err != nil {
		return nil, err
	}
	return b.Get(ctx, key, limit)
}

func (r *route) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	b, err := r.target(ctx)
	if err != nil {
		return 0, err
	}
	return b.GetRange(ctx, key, off, into)
}

func (r *route) Head(ctx context.Context, key string) (objectstore.Info, error) {
	b, err := r.target(ctx)
	if err != nil {
		return objectstore.Info{}, err
	}
	return b.Head(ctx, key)
}

func (r *route) List(ctx context.Context, prefix, startAfter string, max int) ([]objectstore.Info, error) {
	b, err := r.target(ctx)
	if err != nil {
		return nil, err
	}
	return b.List(ctx, prefix, startAfter, max)
}

func (r *route) Delete(ctx context.Context, keys ...string) error {
	b, err := r.target(ctx)
	if err != nil {
		return err
	}
	return b.Delete(ctx, keys...)
}

// Close does nothing: the bucket is shared.
func (r *route) Close() error { return nil }
