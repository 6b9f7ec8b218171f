package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/internal/jobs"
)

// rollback is an attempt that this node runs. Its mark in the catalogue keeps the volume unmapped,
// or in a revert keeps I/O from it.
type rollback struct {
	mark   uuid.UUID
	cancel context.CancelFunc
}

// Rollback replaces the content of an unmapped volume with a snapshot's. An interrupted rollback
// has happened entirely or not at all.
func (v *Volume) Rollback(ctx context.Context, to cache.Snapshot) error {
	return v.whileMarked(ctx, v.markRollback, func(ctx context.Context, engine *cache.Volume) error {
		if err := engine.EndCommands(ctx); err != nil {
			return err
		}
		if err := v.keepContent(ctx); err != nil {
			return err
		}
		if err := engine.Rollback(ctx, to.ID.String()); err != nil {
			return err
		}
		reached("rollback: done")
		v.announceRollback(to, "")
		return nil
	})
}

// whileMarked commits a mark with setMark, runs work, and clears the mark.
func (v *Volume) whileMarked(ctx context.Context, setMark func(*catalog.State, uuid.UUID) error, work func(context.Context, *cache.Volume) error) error {
	engine, err := v.Served()
	if err != nil {
		return err
	}
	if !v.rollingBack.CompareAndSwap(false, true) {
		return rules.ErrRollingBack(v.Name())
	}
	defer v.wake() // the worker clears a mark that is left
	defer v.rollingBack.Store(false)
	mark := uuid.New()
	if _, err := v.set.Update(func(s *catalog.State) error { return setMark(s, mark) }); err != nil {
		return err
	}
	reached("rollback: marked")
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	v.rollback.Store(&rollback{mark, cancel})
	v.checkRollback()
	err = work(ctx, engine)
	v.rollback.Store(nil)
	return errors.Join(err, v.clearRollback(mark))
}

func (v *Volume) announceRollback(to cache.Snapshot, note string) {
	state := "snapshot " + to.Name
	if to.IsPast() {
		state = "its state as of " + to.Time.UTC().Format(time.RFC3339Nano)
	}
	v.set.opt.Events.Emit("warning", "volume_rolled_back", v.ID, fmt.Sprintf("volume %s was rolled back to %s%s", v.Name(), state, note))
}

func (v *Volume) markRollback(s *catalog.State, mark uuid.UUID) error {
	entry := s.VolumeByID(v.ID)
	if entry == nil || entry.Deleting != nil {
		return v.errDeleted()
	}
	entry.Rollback, entry.Reverting = mark, false
	return cmp.Or(rules.Allow(entry, rules.RollBack), checkUnmapped(s, entry))
}

// checkRollback cancels an attempt whose mark another owner has cleared. The reconciler calls it
// before this node can serve the volume again.
func (v *Volume) checkRollback() {
	if r := v.rollback.Load(); r != nil && r.mark != v.Entry().Rollback {
		r.cancel()
	}
}

func (v *Volume) clearRollback(mark uuid.UUID) error {
	_, err := v.set.Update(v.edit(func(entry *catalog.Volume) {
		if entry.Rollback == mark {
			entry.Rollback, entry.Reverting = uuid.Nil, false
		}
	}))
	return err
}

// abandonRollback clears the mark of an attempt that a crash or failover has ended. Once this node
// serves the volume, that attempt's record is in its journal or will never be.
func (v *Volume) abandonRollback(ctx context.Context) error {
	mark := v.Entry().Rollback
	if mark == uuid.Nil || v.rollingBack.Load() || v.Entry().Rollback != mark || !v.Copy.Assigned() {
		return nil
	}
	if !v.Copy.Owned(ctx) {
		return jobs.Wait(errors.New("an interrupted rollback waits until the volume is served"))
	}
	err := v.clearRollback(mark)
	if err == nil {
		v.set.opt.Events.Emit("warning", "rollback_interrupted", v.ID, fmt.Sprintf("the rollback of volume %s was interrupted, and may not have happened: repeat it", v.Name()))
	}
	return err
}
