package cache

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/isergate/isergate/objectstore"
)

// ErrCollectionWaiting is returned by Collect and Repair until the engine's format level is raised.
var ErrCollectionWaiting = errors.New("collection is waiting for the upgrade to be finalized")

// NoGrace is a grace period of zero; the zero value selects the default.
const NoGrace time.Duration = -1

// CollectionOptions configures garbage collection in the buckets.
type CollectionOptions struct {
	Manual   bool          // no automatic cycles; Volume.Collect still works
	Grace    time.Duration // how long a dead object is kept; default 15 min
	Idle     time.Duration // a volume without uploads for this long is idle; default 10 s
	MinBytes int64         // less garbage than this is left alone; default 256 KiB

	// Retention describes a bucket. It is called concurrently, in each cycle, and may be nil.
	Retention func(context.Context, objectstore.Bucket) Retention
	// Reserve asks for a bucket's reserve (see package reserve) to have at least the given size. It
	// is called concurrently, and may be nil.
	Reserve func(ctx context.Context, b objectstore.Bucket, bytes int64)
}

func (o *CollectionOptions) ensureDefaults() {
	o.Grace = cmp.Or(o.Grace, 15*time.Minute)
	o.Idle = cmp.Or(o.Idle, 10*time.Second)
	o.MinBytes = cmp.Or(o.MinBytes, 256<<10)
}

// Retention says for how long a bucket keeps, or bills, deleted objects.
type Retention struct {
	// MinAge is the minimum storage duration or lock period. Younger objects are neither compacted
	// nor deleted.
	MinAge time.Duration
	// KeepsDeleted means that a deletion frees nothing, as in a versioned bucket without a lifecycle
	// rule. Compaction would add to the bill, so only Volume.Collect does it.
	KeepsDeleted bool
}

// CollectOptions configures Volume.Collect.
type CollectOptions struct {
	DryRun   bool                  // only estimate what would go once the grace period has passed
	Grace    time.Duration         // for the objects that are dead after this cycle; default: the engine's
	Progress func(CollectProgress) // must not block; may be nil
}

// CollectProgress is the state of a running cycle.
type CollectProgress struct {
	Phase       string // surveying, compacting, checkpointing or deleting
	Done, Total int64  // bytes; 0 if unknown
}

// CollectReport is the result of a cycle.
type CollectReport struct {
	DeletedObjects, DeletedBytes     int64
	CompactedObjects, RelocatedBytes int64
	Checkpoints                      int64
	Usage                            BucketUsage // afterwards
}

// BucketUsage describes a volume's use of its bucket, as its owner last measured it.
type BucketUsage struct {
	MeasuredAt       time.Time // zero before the first survey
	LiveBytes        int64     // of the volume's data in its own objects, before compression
	StoredBytes      int64     // of all its objects, including those uploaded since MeasuredAt
	ReclaimableBytes int64     // stored garbage, in dead and in partly live objects
	PinnedBytes      int64     // stored only because of snapshots and clones
	RetainedBytes    int64     // the part of ReclaimableBytes that the bucket's retention holds back
	Waiting          string    // why collection is held up; empty if it is not

	// Counters since the volume was opened on this node. UploadedBytes includes the next two.
	UploadedBytes, RelocatedBytes, CheckpointBytes, DeletedBytes int64
	Requests                                                     RequestCounts
}

// RequestCounts counts calls to a bucket, failed ones included.
type RequestCounts struct{ Get, Put, Head, List, Delete int64 }
