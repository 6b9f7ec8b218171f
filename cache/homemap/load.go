package homemap

import (
	"github.com/isergate/isergate/cache/extent"
)

// Loader inserts many extents that ascend and do not overlap, one page at a time. After an error
// the map is incomplete. Not safe for concurrent use.
type Loader struct {
	m       *Map
	pending []piece // of one page
}

// Loader returns a Loader for m. Its extents are in the map after Flush.
func (m *Map) Loader() *Loader { return &Loader{m: m} }

// Add inserts the next extent.
func (l *Loader) Add(e extent.Extent) error {
	if err := e.Validate(); err != nil {
		return err
	}
	num := e.Start >> extent.PageShift
	if len(l.pending) > 0 && l.pending[0].num != num {
		if err := l.Flush(); err != nil {
			return err
		}
	}
	if e.Sectors >= extent.PageSectors || (e.End()-1)>>extent.PageShift != num {
		return l.m.Insert(e)
	}
	l.pending = append(l.pending, piece{num, e})
	return nil
}

// Flush inserts the extents that Add has held back.
func (l *Loader) Flush() error {
	if len(l.pending) == 0 {
		return nil
	}
	l.m.insertMu.Lock()
	defer l.m.insertMu.Unlock()
	here := l.pending
	l.pending = here[:0]
	return l.m.insertPage(here)
}
