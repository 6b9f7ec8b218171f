package integrity

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// verifyParallel is how many objects Verify reads at a time.
const verifyParallel = 4

// Verification is the result of Verify.
type Verification struct {
	Objects          int // data objects checked
	Damaged          []DamagedObject
	DamagedSnapshots []DamagedSnapshot
}

// DamagedObject is a missing or corrupt object that holds live data. See cache.DamagedObject.
type DamagedObject struct {
	Key               string
	Bytes, Start, End int64
	Accepted          bool
}

// Verify reads every object that the volume, its snapshots and its history need, and updates the known damage.
func (c *Checker) Verify(ctx context.Context) (result Verification, err error) {
	ctx = meter.WithJob(ctx, meter.Verify)
	err = c.InTask(ctx, &c.recheck, func(ctx context.Context) error {
		if err := c.checkSuccession(ctx); err != nil {
			return err
		}
		live, err := c.liveObjects(ctx)
		if err != nil {
			return err
		}
		bad, err := c.FindDamaged(ctx, slices.Collect(maps.Keys(live)))
		if err != nil {
			return err
		}
		for p := range bad {
			if repaired, err := c.repairFromMirror(ctx, p); err != nil {
				return err
			} else if repaired {
				delete(bad, p)
			}
		}
		checker := c.home.NewMapChecker()
		defer checker.Close()
		checker.OnRepair = c.noteRepair
		if err := c.verifyLog(ctx, checker, nil); err != nil {
			return err
		}
		result.Objects = len(live)
		good := map[volumelog.Position]bool{}
		for p := range live {
			_, damaged := bad[p]
			good[p] = !damaged
		}
		defer c.recordPast(ctx)
		result.DamagedSnapshots, err = c.verifySnapshots(ctx, checker, true, func(p volumelog.Position) (ok bool, err error) {
			if _, checked := good[p]; !checked {
				result.Objects++
			}
			if !good[p] {
				good[p], err = c.home.Intact(ctx, p)
			}
			return good[p], err
		})
		if err != nil {
			return err
		}
		gaps, err := c.checkHistory(ctx, c.home.At(), nil, good)
		if result.DamagedSnapshots = append(result.DamagedSnapshots, gaps...); err != nil {
			return err
		}
		result.Damaged, err = c.reconcileDamage(ctx, func(o damagedData) (bool, error) {
			_, checked := live[o.Position]
			_, damaged := bad[o.Position]
			return checked && !damaged, nil
		})
		return err
	})
	return result, err
}

// AcceptLoss stops reporting the objects now known to be damaged, and writes a checkpoint past them.
func (c *Checker) AcceptLoss(ctx context.Context) (lost []DamagedObject, err error) {
	err = c.InTask(ctx, &c.recheck, func(ctx context.Context) (err error) {
		lost, err = c.reconcileDamage(ctx, func(o damagedData) (bool, error) { return c.intactOrRepaired(ctx, o.Position) })
		lost = slices.DeleteFunc(lost, func(o DamagedObject) bool { return o.Accepted })
		if err != nil || len(lost) == 0 {
			return err
		}
		if err := c.checkpointPastDamage(ctx); err != nil {
			return err
		}
		accepted, bytes := map[volumelog.Position]bool{}, int64(0)
		for i, o := range lost {
			p := c.Damage().Objects[o.Key].Position
			accepted[p], lost[i].Accepted = true, true
			bytes += o.Bytes
		}
		// A successor that has read the first record overrides the second, however late that arrives.
		if err := c.recordDamage(ctx, nil); err != nil {
			return err
		}
		if err := c.recordDamage(ctx, accepted); err != nil {
			return err
		}
		c.env.Event("warning", "bucket_loss_accepted", fmt.Sprintf(
			"an operator accepted the loss of up to %d bytes; damaged objects: %d, first %s", bytes, len(lost), lost[0].Key))
		return nil
	})
	return lost, err
}

// liveObjects returns the objects that the home map refers to, with the extent of their live data.
func (c *Checker) liveObjects(ctx context.Context) (map[volumelog.Position]DamagedObject, error) {
	snap, _, err := c.home.View(ctx)
	if err != nil {
		return nil, err
	}
	defer snap.Close()
	live := map[volumelog.Position]DamagedObject{}
	err = snap.Walk(func(x extent.Extent) error {
		o, seen := live[home.ObjectOf(&x)]
		if !seen {
			o.Start = int64(x.Start) * work.SectorBytes
		}
		o.Bytes, o.End = o.Bytes+int64(x.Sectors)*work.SectorBytes, int64(x.End())*work.SectorBytes
		live[home.ObjectOf(&x)] = o
		return ctx.Err()
	})
	return live, err
}

// FindDamaged reads the objects, and records and returns those that are damaged and still needed.
func (c *Checker) FindDamaged(ctx context.Context, objects []volumelog.Position) (map[volumelog.Position]bool, error) {
	bad := map[volumelog.Position]bool{}
	for batch := range slices.Chunk(objects, verifyParallel) {
		var ok [verifyParallel]bool
		var errs [verifyParallel]error
		var reads sync.WaitGroup
		for i, p := range batch {
			reads.Go(func() { ok[i], errs[i] = c.home.Intact(ctx, p) })
		}
		reads.Wait()
		for i, p := range batch {
			if errs[i] != nil {
				return nil, errors.Join(errs[i], c.confirmDamage(ctx, bad))
			}
			if !ok[i] {
				bad[p] = false
			}
		}
	}
	return bad, c.confirmDamage(ctx, bad)
}

// verifyLog reads the newest checkpoint and the headers after it, as a restore would. A finding
// counts only if no checkpoint was written meanwhile, which lets collection delete what was read.
// A scrub reads only its share of a layered map. A verification passes a checker instead of a share.
func (c *Checker) verifyLog(ctx context.Context, checker *volumelog.MapChecker, share *scrubShare) error {
	if err := c.AwaitAttached(ctx); err != nil && !errors.Is(err, ErrDamaged) {
		return err
	}
	for range 3 {
		before, err := volumelog.ListCheckpoints(ctx, c.home.Bucket, c.env.ID)
		if err != nil {
			return err
		}
		found, err := c.findLogDamage(ctx, checker, share)
		if err != nil {
			return err
		}
		if found != "" {
			after, err := volumelog.ListCheckpoints(ctx, c.home.Bucket, c.env.ID)
			if err := cmp.Or(err, c.ConfirmOwner(ctx)); err != nil {
				return err
			}
			if !slices.Equal(before, after) {
				continue
			}
		}
		if found == "" && (share == nil || share.first()) {
			if err := c.clearCopyMark(ctx); err != nil {
				return err
			}
		}
		if found != "" || c.inventory(share).Window == (volumelog.Window{}) { // one window cannot clear another's finding
			c.update(func(s *Damage) { s.Log = found })
		}
		break
	}
	if share == nil || share.first() && share.has(volumelog.Position{}) {
		return c.checkPins(ctx)
	}
	return nil
}

// checkPins finds a clone that a restore would refuse. It can lose its pin in a copy of a bucket.
func (c *Checker) checkPins(ctx context.Context) error {
	found := ""
	if err := volumelog.CheckPins(ctx, c.home.Bucket, c.env.ID, c.host.Snapshots()); err != nil && !errors.Is(err, volumelog.ErrBadCopy) {
		return err
	} else if _, inherits := c.host.Snapshots().Origin(); err != nil && inherits { // or it was flattened meanwhile
		if err := c.ConfirmOwner(ctx); err != nil {
			return err
		}
		found = err.Error() + ": flatten the clone, and delete its older snapshots"
	}
	c.update(func(s *Damage) { s.pin = found })
	return nil
}

func (c *Checker) findLogDamage(ctx context.Context, checker *volumelog.MapChecker, share *scrubShare) (found string, err error) {
	var state volumelog.State
	var uploaded volumelog.Receipt
	if w := c.home.Writer(); w != nil {
		uploaded = w.Uploaded().Receipt(c.env.ID)
	}
	if lsn := c.home.At().LSN; share == nil {
		state, err = volumelog.CheckLogAndMaps(ctx, checker, c.env.ID, lsn, c.home.Keys)
	} else if share.first() && (!c.env.Format4() || share.has(volumelog.Position{})) {
		state, err = volumelog.Follow(ctx, c.home.Bucket, c.env.ID, volumelog.Position{}, 0, lsn, volumelog.Replay{Keys: c.home.Keys})
	} else {
		state, err = volumelog.CheckLog(ctx, c.home.Bucket, c.env.ID, lsn, c.home.Keys)
	}
	if err == nil {
		err = uploaded.CheckRest(ctx, c.home.Bucket, state)
	}
	switch m := state.Checkpoint; {
	case err != nil || m == nil || share == nil: // a verification has read the map
	case m.Layered:
		err = c.repairLayers(ctx, m.Layers, share)
	default:
		err = c.checkFlat(ctx, m, share)
	}
	if err == nil && state.Base != nil {
		err = c.checkReferenced(ctx, state.Base, share)
	}
	switch {
	case home.IsDamage(err), errors.Is(err, volumelog.ErrNotReached):
		return err.Error(), nil
	case err == nil && len(state.Damaged) > 0:
		return state.Damaged[0].Err.Error(), nil
	}
	return "", err
}

// checkReferenced checks that the objects of a stored map exist, other than those known to be damaged.
// A restore refuses to go on without one, even if its data has been overwritten since.
func (c *Checker) checkReferenced(ctx context.Context, m *volumelog.Manifest, share *scrubShare) error {
	inventory := c.inventory(share)
	objects, err := inventory.Referenced(ctx, m)
	if errors.Is(err, objectstore.ErrArchived) { // see repairLayers
		return nil
	} else if err != nil {
		return err
	}
	for p := range objects {
		if listed, err := inventory.HasData(ctx, c.home.ObjectVolume(p.Epoch), p); err != nil {
			return err
		} else if listed {
			continue
		}
		key := c.home.ObjectKey(p)
		if _, known := c.Damage().Objects[key]; known {
			continue
		}
		if ok, err := c.home.Intact(ctx, p); !ok {
			return cmp.Or(err, fmt.Errorf("the newest stored map needs %s: %w", key, objectstore.ErrNotFound))
		}
	}
	return nil
}
