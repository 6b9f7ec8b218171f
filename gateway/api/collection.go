package api

import (
	"context"
	"net/http"
	"time"
)

// Collector is implemented by a Service that collects garbage in its buckets.
type Collector interface {
	// CollectVolume runs a full cycle, as an Operation of kind "collection".
	CollectVolume(ctx context.Context, name string, r CollectVolume) (Collected, error)
	// RepairVolume rewrites the live data of objects known to be damaged, as far as the read cache
	// and their intact frames have it.
	RepairVolume(ctx context.Context, name string) (Repaired, error)
}

// Repaired is the result of RepairVolume.
type Repaired struct {
	RewrittenBytes int64  `json:"rewritten_bytes"`
	BucketDamage   string `json:"bucket_damage,omitempty"` // what remains
	// DamagedSnapshots are known to be damaged, and cannot be repaired.
	DamagedSnapshots []string `json:"damaged_snapshots,omitempty"`
}

// CollectVolume asks for a cycle of garbage collection.
type CollectVolume struct {
	DryRun       bool     `json:"dry_run,omitempty"`       // only estimate; implies Wait
	GraceSeconds *float64 `json:"grace_seconds,omitempty"` // nil: as configured
	Wait         bool     `json:"wait,omitempty"`          // for the cycle, not for the grace period
	// Defragment is "unshared" (the default), "all" or "off". "all" includes data of which the bucket then
	// keeps both copies, as for a manual snapshot.
	Defragment string `json:"defragment,omitempty"`
}

// Collected is the result of a cycle. A dry run counts what would go after the grace period.
type Collected struct {
	Finished         bool          `json:"finished"` // false: it runs in the background, and the counts are 0
	DryRun           bool          `json:"dry_run"`
	GraceSeconds     float64       `json:"grace_seconds"`
	DeletedObjects   int64         `json:"deleted_objects"`
	DeletedBytes     int64         `json:"deleted_bytes"`
	CompactedObjects int64         `json:"compacted_objects"`
	RelocatedBytes   int64         `json:"relocated_bytes"`
	Storage          VolumeStorage `json:"storage"`

	DefragmentedBytes int64 `json:"defragmented_bytes,omitempty"` // rewritten in order of address
}

// VolumeStorage is a volume's use of its bucket. Noncurrent versions are not counted.
type VolumeStorage struct {
	Measured         time.Time `json:"measured,omitzero"` // absent: the sizes are not known yet
	LiveBytes        int64     `json:"live_bytes"`        // current data in the volume's own objects, before compression
	StoredBytes      int64     `json:"stored_bytes"`
	ReclaimableBytes int64     `json:"reclaimable_bytes"`
	PinnedBytes      int64     `json:"pinned_bytes"`        // stored only for snapshots and clones
	RetainedBytes    int64     `json:"retained_bytes"`      // reclaimable, but held back by the bucket's retention
	Waiting          string    `json:"waiting,omitempty"`   // why collection is held up
	Retention        string    `json:"retention,omitempty"` // what the bucket keeps or bills after a deletion

	PinnedGarbageBytes int64 `json:"pinned_garbage_bytes"`    // the part of PinnedBytes that no snapshot needs
	HistoryBytes       int64 `json:"history_bytes,omitempty"` // the part of PinnedBytes that the volume's history keeps

	// These begin when the node opens the volume. UploadedBytes includes the next two.
	UploadedBytes   int64         `json:"uploaded_bytes"`
	RelocatedBytes  int64         `json:"relocated_bytes"`
	CheckpointBytes int64         `json:"checkpoint_bytes"`
	DeletedBytes    int64         `json:"deleted_bytes"`
	DownloadedBytes int64         `json:"downloaded_bytes"`
	Requests        RequestCounts `json:"requests"`
	Scrubbed        time.Time     `json:"scrubbed,omitzero"` // when the last scrub pass ended

	DefragmentedBytes int64 `json:"defragmented_bytes,omitempty"` // since the node opened the volume
}

// RequestCounts counts one node's requests to a bucket.
type RequestCounts struct {
	Get    int64 `json:"get"`
	Put    int64 `json:"put"`
	Head   int64 `json:"head"`
	List   int64 `json:"list"`
	Delete int64 `json:"delete"`
}

// CollectVolume implements Collector.
func (c *Client) CollectVolume(ctx context.Context, name string, r CollectVolume) (Collected, error) {
	return call[Collected](ctx, c, http.MethodPost, volumePath(name)+"/gc", r)
}

// RepairVolume implements Collector.
func (c *Client) RepairVolume(ctx context.Context, name string) (Repaired, error) {
	return call[Repaired](ctx, c, http.MethodPost, volumePath(name)+"/repair", nil)
}
