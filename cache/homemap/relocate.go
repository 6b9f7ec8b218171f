package homemap

import (
	"github.com/isergate/isergate/cache/extent"
)

// Move is an extent at its new location, and the location from which it was copied.
type Move struct {
	extent.Extent
	From extent.Location
}

// appendMoved appends the parts of the move that apply to the current extents of its range.
func (m Move) appendMoved(moved, current []extent.Extent) []extent.Extent {
	source := m.Extent
	source.Loc = m.From
	for _, x := range current {
		if x == source.Part(x.Start, x.Sectors) {
			moved = append(moved, m.Part(x.Start, x.Sectors))
		}
	}
	return moved
}

// Relocate gives a new location to the sectors that still have a move's LSN and source. It never
// changes content, or whether a sector is mapped. Moves must not overlap. Like Insert, it follows
// the object log and may be repeated after an error.
func (m *Map) Relocate(moves ...Move) error {
	m.insertMu.Lock()
	defer m.insertMu.Unlock()
	var current, moved []extent.Extent
	for _, move := range moves {
		var err error
		if current, err = m.Lookup(move.Start, move.Sectors, current[:0]); err != nil {
			return err
		}
		moved = move.appendMoved(moved, current)
	}
	return m.insertLocked(moved)
}
