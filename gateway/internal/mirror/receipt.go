package mirror

import (
	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// Receipt returns how much of a volume this node has seen reach the mirror. It reports false until
// the buckets have been compared. It makes no request.
func (m *Mirror) Receipt(id uuid.UUID) (volumelog.Receipt, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.streams[id]
	if s == nil || s.ended || s.end.IsZero() {
		return volumelog.Receipt{}, false
	}
	return s.receipt(s.end, s.lsn, s.time), true
}
