package repoint

import (
	"context"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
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
	b := &buckets.Lazy{Open: r.Open, Location: func() string {
		r.mu.Lock()
		defer r.mu.Unlock()
		if v := r.applied.VolumeByID(id); v != nil {
			url = v.Bucket
		}
		return url
	}}
	if _, err := r.Open(ctx, b.URL()); err != nil {
		return nil, err
	}
	return b, nil
}
