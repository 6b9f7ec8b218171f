package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// rescanLocked has the leader search the source for deleted volumes.
func (m *Mirror) rescanLocked() {
	m.rescan = true
	m.tasks.orphans.Raise()
}

// copyOrphans copies the volumes that were deleted without a purge, and are known to need it.
func (m *Mirror) copyOrphans(ctx context.Context) error {
	leads := m.leads()
	m.mu.Lock()
	rescan := m.rescan && leads
	m.rescan = false
	m.mu.Unlock()
	var found []uuid.UUID
	var err error
	if rescan {
		found, err = volumelog.ListIDs(ctx, m.From)
	}
	m.mu.Lock()
	m.rescan = m.rescan || err != nil
	for _, id := range found {
		m.orphans[id] = true
	}
	ids := slices.Collect(maps.Keys(m.orphans))
	m.mu.Unlock()
	for _, id := range ids {
		listed := m.set.opt.Listed(id)
		m.mu.Lock()
		closing := m.streams[id] != nil && !listed
		if !closing {
			delete(m.orphans, id)
		}
		m.mu.Unlock()
		if listed || closing {
			continue
		}
		failed := m.copyOrphan(ctx, id)
		if errors.Is(failed, volumelog.ErrOutOfTurn) { // an ancestor that is not copied yet shows its own lag
			failed = jobs.Wait(failed)
		}
		if failed != nil && !errors.Is(failed, volumelog.ErrDiverged) {
			err = errors.Join(err, fmt.Errorf("volume %s: %w", id, failed))
			m.mu.Lock()
			m.orphans[id] = true
			m.mu.Unlock()
		}
	}
	return err
}

// copyOrphan copies a volume if its last owner has deleted it, and so none that another site owns.
func (m *Mirror) copyOrphan(ctx context.Context, id uuid.UUID) error {
	d, err := volumelog.ReadDeletion(ctx, m.From, id)
	if d == nil {
		return err
	}
	if _, err = m.pair.Sync(ctx, id, d.Epoch); !errors.Is(err, volumelog.ErrFenced) {
		return err
	}
	// If the record still counts, the fence is that of an owner which has never opened its epoch.
	if d, err = volumelog.ReadDeletion(ctx, m.From, id); d != nil {
		_, err = m.pair.Sync(ctx, id, 0)
	}
	return err
}
