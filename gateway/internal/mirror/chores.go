package mirror

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// keepHouse does the work that belongs to no open volume: it passes deletions on, and copies volumes
// that were deleted without a purge.
func (m *Mirror) keepHouse() {
	w := newSweeper(m)
	retry := backoff.New(time.Second, time.Hour)
	var swept, notBefore time.Time
	for led := false; m.awaitBucket(m.ctx) == nil; m.chores.wait(m.ctx, m.set.opt.Poll) {
		if m.ctx.Err() != nil {
			return
		}
		leads := m.leads()
		m.mu.Lock()
		if m.rescan = leads && (m.rescan || !led); !leads {
			m.withheld, m.swept = nil, false
		}
		m.mu.Unlock()
		if led && !leads {
			w = newSweeper(m) // frees its evidence
		}
		if led = leads; time.Now().Before(notBefore) {
			continue
		}
		err := m.copyOrphans(m.ctx)
		if time.Since(swept) >= w.every {
			m.flushRecords(m.ctx)
			if swept = time.Now(); leads {
				err = errors.Join(err, w.sweep(m.ctx))
			}
		}
		if err == nil {
			retry.Reset()
		} else if notBefore = time.Now().Add(min(retry.Next(), w.every)); m.ctx.Err() == nil {
			m.log.Warn("cannot finish the mirror's background work; will retry", "err", err)
		}
	}
}

// copyOrphans copies the deleted volumes that are known to need it.
func (m *Mirror) copyOrphans(ctx context.Context) error {
	m.mu.Lock()
	rescan := m.rescan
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
		if failed != nil && !errors.Is(failed, volumelog.ErrDiverged) {
			err = errors.Join(err, failed)
			m.mu.Lock()
			m.orphans[id] = true
			m.mu.Unlock()
		}
	}
	return err
}
