package homemap

import "github.com/isergate/isergate/internal/invariants"

func (m *Map) assertBudgetLocked() {
	if !invariants.Enabled {
		return
	}
	dirty := m.dirtyBytes.Load()
	invariants.Ordered("HM5: least size of the dirty pages <= dirty bytes of the map <= of all maps", int64(len(m.dirty))*pageOverhead, dirty, m.cache.dirty.Load())
	invariants.Ordered("HM5: dirty bytes of the map <= cached bytes", dirty, m.cache.used.Load())
	if len(m.dirty) == 0 {
		invariants.Equal("HM5: dirty bytes without a dirty page", dirty, 0)
	}
}
