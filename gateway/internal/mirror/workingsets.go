package mirror

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
)

// noteWorkingSets reports that a volume's lists may have changed in the bucket at url.
func (s *Set) noteWorkingSets(url string, id uuid.UUID) {
	for _, m := range s.of(url) {
		m.noteWorkingSets(id, meter.Charge{Job: meter.Mirror})
	}
}

// noteWorkingSets has a job copy a volume's lists. They are only hints, so they bypass the streams: no
// watermark, status or wait depends on them.
func (m *Mirror) noteWorkingSets(id uuid.UUID, charge meter.Charge) {
	m.tasks.lists.ask(id, func(ctx context.Context) error {
		err := m.pair.CopyWorkingSets(charge.On(ctx), id, m.syncedEpoch(id))
		if errors.Is(err, objectstore.ErrNotFound) || errors.Is(err, objectstore.ErrCorrupt) {
			return nil // the next revision replaces the list
		}
		return err
	})
}

// syncedEpoch returns this node's epoch of a volume if the mirror is known to have it, or else 0.
func (m *Mirror) syncedEpoch(id uuid.UUID) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.streams[id]; s != nil && !s.diverged() {
		return s.end.Epoch
	}
	return 0
}
