package api

import (
	"context"
	"net/http"
	"time"
)

// Uploader is implemented by a Service that uploads ahead of a recovery point, for a replica whose
// journal is filling.
type Uploader interface {
	// UploadVolume is WaitVolume for level object, without its checks of the bucket.
	UploadVolume(ctx context.Context, name string) error
}

// UploadVolume implements Uploader.
func (c *Client) UploadVolume(ctx context.Context, name string) error {
	return only(call[none](ctx, c, http.MethodPost, volumePath(name)+"/upload", nil))
}

// RecoveryPoint says how old a volume's dirty data may get, and whether it got older. Only the
// owner reports misses.
type RecoveryPoint struct {
	Seconds     float64    `json:"seconds"`                // the policy's, or else the node's cache.object_age
	MissedSince *time.Time `json:"missed_since,omitempty"` // nil while it is met
	Misses      int64      `json:"misses"`                 // since this node opened the volume
}
