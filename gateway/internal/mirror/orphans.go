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
		d, failed := volumelog.ReadDeletion(ctx, m.From, id) // nil for another site's volume
		if d != nil {
			_, failed = m.pair.Sync(ctx, id, d.Epoch)
		}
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
