package volume

import (
	"sync"

	"github.com/google/uuid"
)

// marks is a set of volumes that need attention, so that periodic work need not visit all.
type marks struct {
	mu  sync.Mutex // guards ids
	ids map[uuid.UUID]struct{}
}

func (m *marks) add(id uuid.UUID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ids == nil {
		m.ids = map[uuid.UUID]struct{}{}
	}
	m.ids[id] = struct{}{}
}

// take clears the marks, and returns the marked volumes that s still lists.
func (m *marks) take(s *Set) (volumes []*Volume) {
	m.mu.Lock()
	ids := m.ids
	m.ids = nil
	m.mu.Unlock()
	for id := range ids {
		if v := s.Get(id); v != nil {
			volumes = append(volumes, v)
		}
	}
	return volumes
}

// Locked returns the volumes whose data key this node cannot unwrap.
func (s *Set) Locked() (locked []*Volume) {
	s.listingLocked.Lock()
	defer s.listingLocked.Unlock()
	for _, v := range s.locked.take(s) {
		if engine := v.Engine(); engine != nil && engine.Encoding().Locked {
			s.locked.add(v.ID)
			locked = append(locked, v)
		}
	}
	return locked
}
