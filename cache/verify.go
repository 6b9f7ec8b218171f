package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// Known damage is rechecked at intervals that double from recheckFirst to recheckMax.
	recheckFirst = 5 * time.Second
	recheckMax   = 5 * time.Minute
	// A recheck stops reading once it has confirmed this many objects as still damaged.
	recheckObjects = 16
	// verifyParallel is how many objects Verify reads at a time.
	verifyParallel = 4
)

// Verification is the result of Verify.
type Verification struct {
	Objects int             // data objects checked
	Damaged []DamagedObject // in order of key

	DamagedSnapshots []DamagedSnapshot
}

// DamagedObject is a missing or corrupt object that holds live data.
type DamagedObject struct {
	Key        string
	Bytes      int64 // of live data in the object
	Start, End int64 // byte range of the volume within which that data lies
	Accepted   bool  // an operator has accepted the loss
}

// Verify reads every object that the volume and its snapshots need, and updates the known damage.
// Damage to checkpoints, and to objects without live data, is repaired with a new checkpoint. Only
// the owner can verify. The error is ErrBucketDamaged only if the damage stops all uploads. It is
// ErrFenced if CheckOwner finds a newer owner.
func (v *Volume) Verify(ctx context.Context) (result Verification, err error) {
	err = v.inWatcher(ctx, func(ctx context.Context) error {
		if err := v.CheckOwner(ctx); err != nil && !isUnreadable(err) { // damage is handled below
			return err
		}
		live, err := v.liveObjects(ctx)
		if err != nil {
			return err
		}
		bad, err := v.findDamaged(ctx, slices.Collect(maps.Keys(live)))
		if err != nil {
			return err
		}
		if err := v.verifyLog(ctx); err != nil {
			return err
		}
		result.Objects = len(live)
		result.DamagedSnapshots, err = v.verifySnapshots(ctx, true, func(p volumelog.Position) (bool, error) {
			if _, damaged := bad[p]; live[p].Bytes > 0 {
				return !damaged, nil
			}
			result.Objects++
			return v.intact(ctx, p)
		})
		if err != nil {
			return err
		}
		result.Damaged, err = v.reconcileDamage(ctx, func(o damagedData) (bool, error) {
			_, checked := live[o.Position]
			_, damaged := bad[o.Position]
			return checked && !damaged, nil
		})
		return err
	})
	return result, err
}

// AcceptLoss stops reporting the objects now known to be damaged, returns them, and writes a
// checkpoint so that the rest of the volume can be restored. It changes no data: reads of the lost
// blocks fail until they are overwritten or the object is put back.
func (v *Volume) AcceptLoss(ctx context.Context) (lost []DamagedObject, err error) {
	err = v.inWatcher(ctx, func(ctx context.Context) (err error) {
		lost, err = v.reconcileDamage(ctx, func(o damagedData) (bool, error) { return v.intact(ctx, o.Position) })
		lost = slices.DeleteFunc(lost, func(o DamagedObject) bool { return o.Accepted })
		if err != nil || len(lost) == 0 {
			return err
		}
		if err := v.checkpointPastDamage(ctx); err != nil {
			return err
		}
		accepted, bytes := map[volumelog.Position]bool{}, int64(0)
		for i, o := range lost {
			p := v.damage.state.Load().Objects[o.Key].Position
			accepted[p], lost[i].Accepted = true, true
			bytes += o.Bytes
		}
		// A successor that has read the first record overrides the second, however late that arrives.
		if err := v.recordDamage(ctx, nil); err != nil {
			return err
		}
		if err := v.recordDamage(ctx, accepted); err != nil {
			return err
		}
		v.event("warning", "bucket_loss_accepted", fmt.Sprintf(
			"an operator accepted the loss of up to %d bytes; damaged objects: %d, first %s", bytes, len(lost), lost[0].Key))
		return nil
	})
	return lost, err
}

// watchDamage rechecks known damage and runs verifications, until ctx ends.
func (v *Volume) watchDamage(ctx context.Context) {
	for retry := backoff.New(recheckFirst, recheckMax); ; {
		var again <-chan time.Time
		if v.damage.state.Load().summary != "" {
			again = time.After(retry.Next())
		}
		select {
		case <-ctx.Done():
			return
		case request := <-v.damage.requests:
			request(ctx)
			continue
		case <-v.damage.kick:
			retry.Reset()
		case <-again:
		}
		if err := v.recheckDamage(ctx); err != nil && ctx.Err() == nil {
			v.log.Warn("cannot recheck bucket damage; will retry", "err", err)
		}
	}
}

// inWatcher runs f in the watcher's goroutine, so that it ends with this node's ownership.
func (v *Volume) inWatcher(ctx context.Context, f func(context.Context) error) error {
	return v.inLoop(ctx, v.damage.requests, f)
}

// inLoop runs f in the owner's goroutine that serves requests.
func (v *Volume) inLoop(ctx context.Context, requests chan<- func(context.Context), f func(context.Context) error) error {
	done := make(chan error, 1)
	request := func(owned context.Context) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(owned, cancel)()
		done <- f(ctx)
	}
	for {
		if s := v.damage.state.Load(); s.Attach != "" {
			return s.err()
		}
		if err := v.serving(); err != nil {
			return err
		}
		select {
		case requests <- request:
			if err := <-done; err != nil {
				return cmp.Or(v.serving(), err)
			}
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second): // the loop is busy, or has ended
		}
	}
}

// recheckDamage clears known damage that was repaired or no longer matters.
func (v *Volume) recheckDamage(ctx context.Context) error {
	if s := v.damage.state.Load(); s.summary == "" || s.Attach != "" {
		return nil // attach retries by itself
	} else if s.key != "" {
		if err := v.RepairKey(ctx); err != nil {
			return err
		}
	}
	confirmed := 0
	_, err := v.reconcileDamage(ctx, func(o damagedData) (bool, error) {
		if o.Accepted || confirmed == recheckObjects {
			return false, nil
		}
		ok, err := v.intact(ctx, o.Position)
		if !ok {
			confirmed++
		}
		return ok, err
	})
	return err
}

// reconcileDamage forgets the known objects that are repaired or hold no live data. It records the
// others in the bucket and returns them.
func (v *Volume) reconcileDamage(ctx context.Context, repaired func(damagedData) (bool, error)) ([]DamagedObject, error) {
	known := v.damage.state.Load()
	if known.empty() {
		return nil, nil
	}
	live, err := v.liveObjects(ctx)
	if err != nil {
		return nil, err
	}
	var remaining []DamagedObject
	var cleared []string
	checkpoint, unaccepted := known.Log != "", false
	for _, key := range slices.Sorted(maps.Keys(known.Objects)) {
		o := known.Objects[key]
		data, needed := live[o.Position]
		if !needed {
			cleared, checkpoint = append(cleared, key), true // a restore may still need its header
			continue
		}
		if ok, err := repaired(o); err != nil {
			return nil, err
		} else if ok {
			cleared = append(cleared, key)
			continue
		}
		data.Key, data.Accepted = key, o.Accepted
		remaining, unaccepted = append(remaining, data), unaccepted || !o.Accepted
	}
	// A checkpoint would let a restore pass over lost data, which is for the operator to decide.
	if checkpoint && !unaccepted {
		if err := v.checkpointPastDamage(ctx); err != nil {
			return nil, err
		}
	}
	v.updateDamage(func(s *damageState) {
		for _, key := range cleared {
			delete(s.Objects, key)
		}
		if checkpoint && unaccepted {
			s.Log = cmp.Or(s.Log, "the log has a gap, and no checkpoint follows it yet")
		}
	})
	if err := v.recordDamage(ctx, nil); err != nil && ctx.Err() == nil {
		v.log.Warn("cannot record the known damage in the bucket", "err", err)
	}
	return remaining, nil
}

// checkpointPastDamage writes a checkpoint at a new position, so that a restore needs neither the
// log so far nor older checkpoints. A note of the unchanged size advances the position.
func (v *Volume) checkpointPastDamage(ctx context.Context) error {
	known := v.damage.state.Load()
	if err := v.logNote(ctx, note{Size: v.size.Load()}); err != nil {
		return err
	}
	if err := v.awaitUpload(ctx, v.acked.get().LSN); err != nil {
		return err
	}
	if err := v.home.uploads.do(ctx, v.checkpointBucket); err != nil {
		return err
	}
	v.updateDamage(func(s *damageState) { s.bridge(known) })
	return nil
}

// liveObjects returns the objects that the home map refers to, with the extent of their live data.
func (v *Volume) liveObjects(ctx context.Context) (map[volumelog.Position]DamagedObject, error) {
	snap, _, err := v.home.snapshot(ctx)
	if err != nil {
		return nil, err
	}
	defer snap.Close()
	live := map[volumelog.Position]DamagedObject{}
	err = snap.Walk(func(x extent.Extent) error {
		o, seen := live[objectOf(&x)]
		if !seen {
			o.Start = int64(x.Start) * sectorBytes
		}
		o.Bytes, o.End = o.Bytes+int64(x.Sectors)*sectorBytes, int64(x.End())*sectorBytes
		live[objectOf(&x)] = o
		return ctx.Err()
	})
	return live, err
}

// intact reads one data object. An error means that the bucket gave no answer.
func (v *Volume) intact(ctx context.Context, p volumelog.Position) (bool, error) {
	err := v.reader().VerifyData(ctx, v.bucket(), v.objectVolume(p.Epoch), p)
	if errors.Is(err, objectstore.ErrCorrupt) {
		return false, nil
	}
	return err == nil, err
}

// findDamaged reads the objects, and records and returns those that are damaged and still needed.
func (v *Volume) findDamaged(ctx context.Context, objects []volumelog.Position) (map[volumelog.Position]bool, error) {
	bad := map[volumelog.Position]bool{}
	for batch := range slices.Chunk(objects, verifyParallel) {
		var ok [verifyParallel]bool
		var errs [verifyParallel]error
		var reads sync.WaitGroup
		for i, p := range batch {
			reads.Go(func() { ok[i], errs[i] = v.intact(ctx, p) })
		}
		reads.Wait()
		for i, p := range batch {
			if errs[i] != nil {
				return nil, errors.Join(errs[i], v.confirmDamage(ctx, bad))
			}
			if !ok[i] {
				bad[p] = false
			}
		}
	}
	return bad, v.confirmDamage(ctx, bad)
}

// verifyLog reads the newest checkpoint and the headers after it, as a restore would. A finding
// counts only if no checkpoint was written meanwhile, which lets collection delete what was read.
func (v *Volume) verifyLog(ctx context.Context) error {
	if err := v.awaitAttached(ctx); err != nil && !errors.Is(err, ErrBucketDamaged) {
		return err
	}
	for range 3 {
		before, err := volumelog.ListCheckpoints(ctx, v.bucket(), v.id)
		if err != nil {
			return err
		}
		found, err := v.findLogDamage(ctx)
		if err != nil {
			return err
		}
		if found != "" {
			after, err := volumelog.ListCheckpoints(ctx, v.bucket(), v.id)
			if err := cmp.Or(err, v.confirmOwner(ctx)); err != nil {
				return err
			}
			if !slices.Equal(before, after) {
				continue
			}
		}
		v.updateDamage(func(s *damageState) { s.Log = found })
		break
	}
	return nil
}

func (v *Volume) findLogDamage(ctx context.Context) (found string, err error) {
	state, err := volumelog.Follow(ctx, v.bucket(), v.id, volumelog.Position{}, 0, uint64(v.home.position().LSN), volumelog.Replay{Keys: v.keys})
	switch {
	case errors.Is(err, objectstore.ErrCorrupt), errors.Is(err, volumelog.ErrNotReached):
		return err.Error(), nil
	case err == nil && len(state.Damaged) > 0:
		return state.Damaged[0].Err.Error(), nil
	}
	return "", err
}
