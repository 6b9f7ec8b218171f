package volume

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	// housekeepingPause keeps a burst of changes from causing a pass each.
	housekeepingPause = 500 * time.Millisecond
	tidyTimeout       = 10 * time.Second
)

// housekeeping does the owner's work that no request waits for: it cleans up after interrupted
// requests, and purges deleted volumes when their time is up.
func (s *Set) housekeeping(ctx context.Context) {
	clock := trashClock{}
	for {
		changed, wait := s.Changed(), countEvery
		owned := slices.DeleteFunc(s.chores.take(s), func(v *Volume) bool { return v.Entry().Deleting != nil || !v.Copy.Assigned() })
		for _, v := range owned {
			if v.tidy(ctx) != nil {
				wait = maxRetry
			}
			if next := v.shortenHistoryIfDue(ctx); next > 0 {
				wait = min(wait, next)
				s.chores.add(v.ID)
			}
			if v.Entry().Trashed() {
				s.chores.add(v.ID)
			} else {
				v.flattenIfDeep()
			}
		}
		wait = min(wait, s.expireTrash(clock, owned))
		if backoff.Sleep(ctx, housekeepingPause) != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(wait - housekeepingPause):
		}
	}
}

func (v *Volume) markUntidy() {
	v.tidied.Store(false)
	v.set.chores.add(v.ID)
}

func (v *Volume) needsTidying() {
	v.markUntidy()
	v.set.notify()
}

// tidy deletes abandoned temporary snapshots, and the records of snapshots that no longer exist. It
// does so once per ownership term, after a failure, and when an import may have added a record.
func (v *Volume) tidy(ctx context.Context) (err error) {
	retained := v.Entry().Retained
	if v.tidied.Swap(true) && retained == v.tidiedRetained {
		return nil
	}
	v.tidiedRetained = retained
	defer func() {
		if err != nil {
			v.markUntidy()
		}
	}()
	state := v.set.opt.Catalog.State() // first: a record is only made for a snapshot that exists
	all, err := v.servedSnapshots()
	if err != nil {
		return err
	}
	v.wake() // to store the holds
	ctx, cancel := context.WithTimeout(ctx, tidyTimeout)
	defer cancel()
	exists := make(map[uuid.UUID]bool, len(all))
	for _, s := range all {
		if len(s.Clones) > 0 {
			v.set.pins.check(v.ID) // the former owner may have missed a purge
		}
		if exists[s.ID] = !s.Deleted; !s.Deleted && s.Schedule == temporarySchedule {
			err = errors.Join(err, v.deleteTemporary(ctx, s.Name))
		}
	}
	for _, info := range state.SnapshotInfos {
		if info.Volume == v.ID && !exists[info.ID] {
			err = errors.Join(err, v.forgetSnapshot(info.ID))
		}
	}
	if err = errors.Join(err, v.tidyImport(ctx)); err != nil && v.set.ctx.Err() == nil {
		v.set.opt.Logger.Warn("cannot clean up after an interrupted snapshot or clone; retrying", "volume", v.Name(), "err", err)
	}
	return err
}

// servedSnapshots fails unless the list is known to be complete.
func (v *Volume) servedSnapshots() ([]cache.Snapshot, error) {
	if state := v.Status().State; state != cache.StateAvailable && state != cache.StateDegraded {
		return nil, cache.ErrStandby
	}
	return v.Snapshots()
}
