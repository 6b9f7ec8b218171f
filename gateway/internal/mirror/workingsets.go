package mirror

import (
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
)

// workingSets is the state of the copying of working sets. They are only hints, so they bypass the
// streams: no watermark, status or wait depends on them.
type workingSets struct {
	due     map[uuid.UUID]bool // the volumes whose lists may be newer in the source
	running bool
}

// noteWorkingSets reports that a volume's lists may have changed in the bucket at url.
func (s *Set) noteWorkingSets(url string, id uuid.UUID) {
	for _, m := range s.of(url) {
		m.noteWorkingSets(id)
	}
}

func (m *Mirror) noteWorkingSets(id uuid.UUID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lists.due == nil {
		m.lists.due = map[uuid.UUID]bool{}
	}
	m.lists.due[id] = true
	if !m.lists.running {
		m.lists.running = m.goLocked(m.copyWorkingSets)
	}
}

// copyWorkingSets runs until no volume is due. It retries transient errors. After any other, a list
// waits for its next revision or the volume's next sync.
func (m *Mirror) copyWorkingSets() {
	for retry := backoff.New(time.Second, 10*time.Minute); ; {
		m.mu.Lock()
		due := m.lists.due
		m.lists = workingSets{running: len(due) > 0}
		m.mu.Unlock()
		if len(due) == 0 {
			return
		}
		failed := false
		for id := range due {
			if m.awaitBucket(m.ctx) != nil || m.ctx.Err() != nil {
				return
			}
			if err := m.pair.CopyWorkingSets(m.ctx, id, m.syncedEpoch(id)); err != nil {
				m.log.Debug("cannot copy a working set to the mirror", "uuid", id, "err", err)
				if objectstore.Classify(err) == objectstore.ClassTransient {
					failed = true
					m.noteWorkingSets(id)
				}
			}
		}
		if failed && retry.Wait(m.ctx) != nil {
			return
		}
	}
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
