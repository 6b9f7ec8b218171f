package volume

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/internal/jobs"
)

const (
	// housekeepingPause keeps a burst of changes from causing a pass each.
	housekeepingPause = 500 * time.Millisecond
	tidyTimeout       = 10 * time.Second
)

// housekeeping does the owner's work that no request waits for.
func (v *Volume) housekeeping(ctx context.Context) error {
	v.choresDue = time.Time{}
	if v.Entry().Deleting != nil || !v.Copy.Assigned() {
		return nil
	}
	untidy := v.tidy(ctx)
	v.flattenIfDeep()
	wait, err := v.shortenHistoryIfDue(ctx)
	if err = errors.Join(untidy, err); err != nil {
		v.choresDue = time.Now()
	} else if wait > 0 {
		v.choresDue = time.Now().Add(min(wait, maxRetry)) // the wall clock may step
	}
	return err
}

func (v *Volume) markUntidy() {
	v.tidied.Store(false)
	v.chores.Raise()
}

// tidy deletes abandoned temporary snapshots, and the records of snapshots that no longer exist. It
// does so once per ownership term, after a failure, and when an import may have added a record.
func (v *Volume) tidy(ctx context.Context) (err error) {
	retained := v.Entry().Retained
	if v.tidied.Swap(true) && retained == v.tidiedRetained && !hasImportRemains(v.Entry()) {
		return nil
	}
	v.tidiedRetained = retained
	defer func() {
		if err != nil {
			v.markUntidy()
		}
	}()
	state := v.set.opt.Catalog.State()      // first: a record is only made for a snapshot that exists
	if err := v.checkServed(); err != nil { // the list of snapshots may be incomplete
		return err
	}
	all, err := v.Snapshots()
	if err != nil {
		return err
	}
	v.wake() // to store the holds
	ctx, cancel := context.WithTimeout(ctx, tidyTimeout)
	defer cancel()
	exists := make(map[uuid.UUID]bool, len(all))
	for _, s := range all {
		if len(s.Clones) > 0 {
			v.checkPins() // the former owner may have missed a purge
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
	return errors.Join(err, v.tidyImport(ctx))
}

// checkServed is for jobs. A volume that is not served has a problem of its own.
func (v *Volume) checkServed() error {
	if state := v.Status().State; state != cache.StateAvailable && state != cache.StateDegraded {
		return jobs.Wait(cache.ErrStandby)
	}
	return nil
}
