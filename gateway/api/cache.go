package api

import (
	"context"
	"net/http"
	"time"
)

// Cache modes of a volume.
const (
	CacheAuto   = "auto"   // it shares the read cache with other volumes
	CachePinned = "pinned" // each node that holds it keeps all of it in the read cache
)

// VolumeCache is a volume's use of one node's read cache. The counters begin when the node opens
// the volume.
type VolumeCache struct {
	Mode          string    `json:"mode"`
	PinError      string    `json:"pin_error,omitempty"` // why the node cannot keep the volume pinned
	ResidentBytes int64     `json:"resident_bytes"`
	HitBytes      int64     `json:"hit_bytes"`
	MissBytes     int64     `json:"miss_bytes"`
	HitRatio      *float64  `json:"hit_ratio"`          // 0 to 1; null before the first read
	Prefetch      *Prefetch `json:"prefetch,omitempty"` // the running one, or the last
	// ReadFetchedBytes is the data that reads have downloaded, including read-ahead. Data that
	// arrives before its read counts as a hit, so this can far exceed MissBytes.
	ReadFetchedBytes int64 `json:"read_fetched_bytes,omitempty"`
}

// Prefetch is the progress of loading a volume into the read cache.
type Prefetch struct {
	Running      bool      `json:"running"`
	TotalBytes   int64     `json:"total_bytes"`   // 0 while the data is being counted
	DoneBytes    int64     `json:"done_bytes"`    // verified in the cache, or fetched
	FetchedBytes int64     `json:"fetched_bytes"` // the part of DoneBytes that was not cached
	Finished     time.Time `json:"finished,omitzero"`
	Error        string    `json:"error,omitempty"`
}

// CheckPin asks whether a volume could be pinned at a size.
type CheckPin struct {
	SizeBytes int64 `json:"size_bytes"`
}

// CacheService is implemented by a Service that has a read cache.
type CacheService interface {
	// StartPrefetch returns at once. Volume.Cache reports the progress.
	StartPrefetch(ctx context.Context, name string) (Volume, error)
	// CancelPrefetch stops a prefetch. It refuses a pinned volume.
	CancelPrefetch(ctx context.Context, name string) (Volume, error)
	// CheckPin fails with CodeConflict if the node that is asked has no room for the volume.
	CheckPin(ctx context.Context, name string, r CheckPin) error
}

// StartPrefetch implements CacheService.
func (c *Client) StartPrefetch(ctx context.Context, name string) (Volume, error) {
	return call[Volume](ctx, c, http.MethodPost, volumePath(name)+"/prefetch", nil)
}

// CancelPrefetch implements CacheService.
func (c *Client) CancelPrefetch(ctx context.Context, name string) (Volume, error) {
	return call[Volume](ctx, c, http.MethodDelete, volumePath(name)+"/prefetch", nil)
}

// CheckPin implements CacheService.
func (c *Client) CheckPin(ctx context.Context, name string, r CheckPin) error {
	_, err := call[struct{}](ctx, c, http.MethodPost, volumePath(name)+"/check-pin", r)
	return err
}
