package cache

import (
	"context"
	"errors"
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
// of the live data in those. Uploads must be paused until EndEpoch has returned.
func (v *Volume) BridgeGapIn(ctx context.Context, copied objectstore.Bucket) (missingBytes int64, err error) {
	if err := v.serving(); err != nil {
		return 0, err
	}
	view, at, err := v.home.View(ctx)
	if err != nil {
		return 0, err
	}
	defer view.Close()
	u := v.Uploaded()
	if u.Position, u.LSN, u.Time = at.Position, at.LSN, at.Time; at.Position.IsZero() {
		return 0, ErrOpening
	}
	return volumelog.BridgeGap(ctx, copied, v.id, volumelog.Gap{
		Uploaded: u, Attributes: v.home.Attributes(at.Size), Snapshots: at.Snapshots, Entries: home.EntriesOf(view), Keys: v.home.Keys,
	})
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
