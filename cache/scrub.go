package cache

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"maps"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// ScrubOptions configures the background check of each volume's bucket.
type ScrubOptions struct {
	// Interval is the time between passes, which check that all needed objects exist. 0: no scrub.
	Interval time.Duration
	// ReadPeriod is the time in which the passes together read all data once. 0: they read none.
	ReadPeriod time.Duration
}

// scrubRest is the pause after reading an object, as a multiple of the time that the read took.
const scrubRest = 4

// Scrubbed returns when this node last finished a scrub pass, or the zero time.
func (v *Volume) Scrubbed() time.Time {
	if at := v.scrubbed.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

// scrub runs passes on the owner until ctx ends. Their times and numbers follow from the wall clock
// and the UUID, so volumes are spread out and restarts and failovers keep the schedule.
func (v *Volume) scrub(ctx context.Context) {
	interval := v.e.opt.Scrub.Interval
	if interval <= 0 {
		return
	}
	phase := time.Duration(binary.BigEndian.Uint64(v.id[8:]) % uint64(interval))
	clock := func() time.Duration { return time.Duration(time.Now().UnixNano()) + phase }
	for pass := uint64(clock() / interval); backoff.Sleep(ctx, interval-clock()%interval) == nil; pass++ {
		for retry := backoff.New(interval/100, interval); v.over() == nil; {
			err := v.scrubPass(ctx, pass)
			if err == nil {
				v.scrubbed.Store(new(time.Now()))
				break
			}
			if ctx.Err() == nil {
				v.log.Warn("scrub failed; will retry", "err", err)
			}
			if retry.Wait(ctx) != nil {
				return
			}
		}
	}
}

func (v *Volume) scrubPass(ctx context.Context, pass uint64) error {
	if err := v.awaitAttached(ctx); err != nil {
		return err
	}
	if err := v.CheckOwner(ctx); err != nil && !isUnreadable(err) {
		return err
	}
	live, err := v.liveObjects(ctx)
	if err != nil {
		return err
	}
	inventory := &volumelog.Inventory{Bucket: v.bucket()}
	snapshots, err := inventory.Snapshots(ctx, v.id, v.keys)
	if err != nil && !isUnreadable(err) { // verifyLog reports a damaged log
		return err
	}
	for p := range snapshots.Objects {
		live[p] = DamagedObject{}
	}
	suspects, err := v.scrubObjects(ctx, inventory, maps.Keys(live), pass)
	if err == nil {
		err = v.scrubKey(ctx, inventory)
	}
	if err == nil {
		err = v.recordAndRepair(ctx, suspects)
	}
	if err == nil && len(suspects)+len(snapshots.Damaged) > 0 {
		err = v.reportSnapshots(ctx, suspects, snapshots)
	}
	v.Sweep()
	return err
}

// scrubObjects reads the objects that are not listed, and this pass's share of the others. It returns
// those that are unreadable, which collection may have deleted meanwhile.
func (v *Volume) scrubObjects(ctx context.Context, inventory *volumelog.Inventory, objects iter.Seq[volumelog.Position], pass uint64) (suspects []volumelog.Position, err error) {
	o := v.e.opt.Scrub
	shares := uint64(max(1, o.ReadPeriod/o.Interval))
	for p := range objects {
		if listed, err := inventory.HasData(ctx, v.objectVolume(p.Epoch), p); err != nil {
			return nil, err
		} else if listed && (o.ReadPeriod <= 0 || (p.Epoch+p.Seq)%shares != pass%shares) {
			continue
		}
		began := time.Now()
		ok, err := v.intact(ctx, p)
		if ok {
			err = backoff.Sleep(ctx, scrubRest*time.Since(began))
		} else {
			suspects = append(suspects, p)
		}
		if err != nil {
			return nil, err
		}
	}
	return suspects, nil
}

// scrubKey replaces a lost wrapped key while this node still has the data key in memory.
func (v *Volume) scrubKey(ctx context.Context, inventory *volumelog.Inventory) error {
	if !v.keys.Loaded() {
		return nil
	}
	if ok, err := inventory.HasWrappedKey(ctx, v.id); ok || err != nil {
		return err
	}
	err := v.RewrapKey(ctx)
	if err == nil {
		v.event("warning", "bucket_repaired", "the wrapped data key was missing or corrupt, and has been stored again")
	}
	return err
}

// recordAndRepair records the suspects that are damaged and live, checks the log, and repairs.
func (v *Volume) recordAndRepair(ctx context.Context, suspects []volumelog.Position) error {
	if err := v.inWatcher(ctx, func(ctx context.Context) error {
		if _, err := v.findDamaged(ctx, suspects); err != nil {
			return err
		}
		return cmp.Or(v.verifyLog(ctx), v.recheckDamage(ctx))
	}); err != nil {
		return err
	}
	bytes, err := v.Repair(ctx)
	if bytes > 0 {
		v.event("warning", "bucket_repaired", fmt.Sprintf("the scrub rewrote %d bytes of damaged objects", bytes))
	}
	if errors.Is(err, ErrCollectionWaiting) {
		return nil
	}
	return err
}

// reportSnapshots announces the damaged snapshots that still exist. Their maps are immutable, so a
// repair of the volume does not help them.
func (v *Volume) reportSnapshots(ctx context.Context, suspects []volumelog.Position, before volumelog.SnapshotNeeds) error {
	now, err := (&volumelog.Inventory{Bucket: v.bucket()}).Snapshots(ctx, v.id, v.keys)
	if isUnreadable(err) {
		return nil
	}
	maps.DeleteFunc(now.Damaged, func(name string, _ error) bool { return before.Damaged[name] == nil })
	for _, p := range suspects {
		if name, needed := now.Objects[p]; needed {
			now.Damaged[name] = fmt.Errorf("object %s is missing or corrupt", volumelog.LogKey(v.objectVolume(p.Epoch), p))
		}
	}
	for name, why := range now.Damaged {
		v.event("error", "snapshot_damaged", fmt.Sprintf("snapshot %q: %v: put the object back, or delete the snapshot", name, why))
	}
	return err
}
