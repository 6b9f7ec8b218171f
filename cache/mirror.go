package cache

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Mirrors gives the scrub access to the mirrors of a bucket, which it names by URL.
type Mirrors interface {
	// Repair puts an object of the volume or an ancestor back from a mirror, and reports whether it did.
	Repair(ctx context.Context, bucket string, volume uuid.UUID, key string) (bool, error)
	// RepairRecords starts to put a lost wrapped key back. It must not block.
	RepairRecords(bucket string, volume uuid.UUID)
	// Scrub starts a check of the volume's mirrors that reads the selected objects. It must not block.
	Scrub(bucket string, volume uuid.UUID, selected func(volumelog.Position) bool)
}

// BucketURL returns the URL of the bucket that the volume uses now.
func (v *Volume) BucketURL() string { return v.home.Bucket.URL() }

// LacksKeyIn reports whether the volume is encrypted, and its data key is neither in memory nor in a
// copy of its bucket. It cannot continue in such a copy: a replica may still hold the key, and
// would replace a new one.
func (v *Volume) LacksKeyIn(ctx context.Context, copied objectstore.Bucket) (bool, error) {
	keys := v.home.Keys
	err := keys.Load(ctx, copied)
	return err == nil && keys.Encrypted() && !keys.Loaded(), err
}

// BridgeGapIn prepares a copy that lacks uploaded objects to replace the volume's bucket. The copy
// gets the volume's map, and a damage record for the missing objects. BridgeGapIn returns the size
// of the live data in those. Uploads must be paused until EndEpoch has returned. What the node has
// not loaded of the map comes from the copy; see LacksMapIn.
func (v *Volume) BridgeGapIn(ctx context.Context, copied objectstore.Bucket) (missingBytes int64, err error) {
	if err := v.serving(); err != nil {
		return 0, err
	}
	gap := volumelog.Gap{Uploaded: v.Uploaded(), Keys: v.home.Keys}
	u := &gap.Uploaded
	if m := v.home.Loading(); m != nil { // the next epoch loads it from the copy
		source, err := v.home.SourceIn(ctx, copied, m)
		if err != nil {
			return 0, fmt.Errorf("cannot read the volume's map from the copy: %w", err)
		}
		u.Position, u.LSN, u.Time = m.Position, m.LSN, m.Time
		gap.Attributes, gap.Snapshots, gap.Entries = v.home.Attributes(int64(m.SizeBytes)), m.Snapshots, home.StoredEntries(ctx, copied, source)
		return volumelog.BridgeGap(ctx, copied, v.id, gap)
	}
	if err := v.home.CompleteFrom(ctx, copied); err != nil && !home.IsDamage(err) { // the old bucket may have the rest
		return 0, err
	}
	view, at, err := v.home.View(ctx)
	if err != nil {
		return 0, err
	}
	defer view.Close()
	if u.Position, u.LSN, u.Time = at.Position, at.LSN, at.Time; at.Position.IsZero() {
		return 0, ErrOpening
	}
	gap.Attributes, gap.Snapshots, gap.Entries = v.home.Attributes(at.Size), at.Snapshots, home.EntriesOf(view)
	return volumelog.BridgeGap(ctx, copied, v.id, gap)
}

// LacksMapIn reports whether the volume needs a map that neither this node nor a copy of its bucket
// has in full, because a load or a rollback is unfinished. If the bucket is lost, the volume cannot
// continue in that copy: nothing tells which of its blocks are current.
func (v *Volume) LacksMapIn(ctx context.Context, copied objectstore.Bucket) (bool, error) {
	var source *volumelog.Manifest
	var err error
	if m := v.home.Loading(); m != nil {
		source, err = v.home.SourceIn(ctx, copied, m)
	} else if err = v.home.CompleteFrom(ctx, copied); err == nil && v.snaps.rollback.Load() != 0 {
		source, err = v.home.BaseIn(ctx, copied, v.snapshotTable())
	}
	if err == nil && source != nil {
		err = volumelog.ReadCheckpoint(ctx, copied, source, func(volumelog.Entry) error { return nil })
	}
	if home.IsDamage(err) || errors.Is(err, ErrOpening) {
		return true, nil
	}
	return false, err
}

// EndEpoch gives up the epoch that this node has opened in the bucket, if any. The volume stays
// served, and continues in the next epoch with all that follows the object watermark.
func (v *Volume) EndEpoch(ctx context.Context) error {
	w := v.home.Writer()
	if w == nil {
		return nil
	}
	for (destageHost{v}).RenewEpoch(); v.home.Writer() == w && v.over() == nil; {
		if err := backoff.Sleep(ctx, epochPoll); err != nil {
			return err
		}
	}
	return nil
}

const epochPoll = 10 * time.Millisecond

// ResumeAfterGap follows BridgeGapIn, EndEpoch and Repair. It starts the history anew from the present
// state, and marks the snapshots and the past states that the copy lacks.
func (v *Volume) ResumeAfterGap(ctx context.Context) error {
	err := v.snaps.anchoring.Do(ctx, v.serving, func(ctx context.Context) error {
		v.snaps.anchors.due = v.History().Keep > 0
		return v.snaps.anchors.update(ctx)
	})
	if err == nil && v.History().Keep > 0 { // the new anchor may need lost objects too
		err = v.awaitUploadOrShortage(ctx, v.acked.get().LSN)
	}
	return errors.Join(err, v.integrity.FindLostSnapshots(ctx))
}
