package volume

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// purge is the only place where the gateway deletes a volume's objects. The bucket decides whether
// this site still owns them before the local copy is dropped.
func (v *Volume) purge(d *deletion) error {
	ctx := d.ctx
	// A node that was cut off may still see a mark that has been cleared since.
	if err := v.set.Refresh(); err != nil {
		return err
	}
	if !v.purging() || v.unlisted.Load() {
		return errors.New("the purge was cancelled or finished on another node")
	}
	bucket, err := v.set.opt.Buckets.Open(ctx, v.Entry().Bucket)
	if err != nil {
		return err
	}
	claim := v.claim()
	if d.resumed && v.Entry().Trashed() && v.set.storesHolds() { // nobody attends it, so only the bucket counts
		claim.LiftedBefore, claim.OnlyTrashed = 0, true
		if engine, err := v.Served(); err == nil {
			uploading, cancel := context.WithTimeout(ctx, holdsTimeout)
			_ = engine.Wait(uploading, cache.Object) // BeginPurge finds out whether enough has arrived
			cancel()
		}
	}
	claim.IgnoreHolds = d.request.Lost && d.request.Purge
	if err := volumelog.BeginPurge(ctx, bucket, v.ID, claim); err != nil {
		return err
	}
	v.tombstoned = true
	reached("purge: tombstoned")
	if err := v.drop(ctx); err != nil { // ends this node's uploads
		return err
	}
	var note *volumelog.PurgeNote
	if rules.Require(new(v.set.opt.Catalog.State()), rules.PurgeNotes) == nil {
		if note, err = volumelog.PreparePurgeNote(ctx, bucket, v.ID); err != nil {
			return err
		}
	}
	if _, err := volumelog.PurgeOwned(ctx, bucket, v.ID, claim); err != nil {
		return err
	}
	if note != nil { // only now, when a full store has room
		if err := note.Put(ctx, bucket, claim.Nodes[0]); err != nil {
			v.set.opt.Logger.Warn("cannot record the purge, so its tombstones will not expire", "volume", v.Name(), "err", err)
		}
	}
	reached("purge: objects deleted")
	return nil
}

// claim returns this site's claim to the objects. Only the owner's copy is known to be current.
func (v *Volume) claim() volumelog.Owner {
	o := volumelog.Owner{Nodes: []uuid.UUID{v.set.opt.Catalog.State().Node}}
	v.Copy.Claim(&o)
	if s := v.Status(); v.Copy.Assigned() && s.State != cache.StateOpening && s.State != cache.StateStandby {
		o.Epoch, o.Generation = s.Epoch, s.Generation
		if engine := v.Engine(); engine != nil {
			o.LiftedBefore = uint64(s.Watermarks.Acked.LSN) + 1 // a volume with holds is not marked for a purge
			engine.Uploaded().Claim(&o)
		}
	}
	return o
}

// purgeFailure explains a failed purge, and reports whether the deletion is to be given up.
func (v *Volume) purgeFailure(d *deletion, err error) (abort bool, _ error) {
	switch {
	case errors.Is(err, volumelog.ErrNotOwner) && !v.tombstoned:
		return true, api.Errorf(api.CodeUnavailable, "volume %s was not deleted: %w: delete it here with --lost and without --purge", v.Name(), err)
	case errors.Is(err, volumelog.ErrHeld):
		return !d.begun, api.Errorf(api.CodeConflict, "volume %s was not purged: %w: wait until it is served and uploaded, or delete it with --purge --lost", v.Name(), err)
	case errors.Is(err, objectstore.ErrFull) && errors.Is(err, volumelog.ErrPurgeIncomplete):
		return false, api.Errorf(api.CodeUnavailable, "volume %s is not deleted yet: %w: the bucket's reserve does not make room for the purge's tombstones: "+
			"add space or raise the quota until 1 MiB is free; the gateway keeps retrying", v.Name(), err)
	case d.begun || v.tombstoned || errors.Is(err, volumelog.ErrPurgeIncomplete):
		return false, api.Errorf(api.CodeUnavailable, "volume %s is not deleted yet: %w: the gateway keeps retrying; to abandon its objects, delete it with --lost and without --purge", v.Name(), err)
	}
	return true, api.Errorf(api.CodeUnavailable, "volume %s was not deleted: %w; %s", v.Name(), buckets.Advised(err), rules.LostBucketAdvice(v.Name()))
}
