package homemap

import (
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
)

// SnapshotUnsaved returns the present state of the map without writing to the store, so it works on
// a full disk. It copies the dirty pages. Its Checkpoint is zero.
func (m *Map) SnapshotUnsaved() (*Snapshot, error) {
	m.insertMu.Lock()
	defer m.insertMu.Unlock()
	m.flushMu.Lock()
	defer m.flushMu.Unlock()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed != nil {
		return nil, m.closed
	}
	stored, err := m.store.View()
	if err != nil {
		return nil, err
	}
	view := overlay{stored, make(map[uint64][]byte, len(m.dirty))}
	for num, p := range m.dirty {
		p.DropZeros()
		m.resizedLocked(p)
		view.pages[num] = p.AppendEncode(nil, extent.PageID{Volume: m.volume, Number: num})
	}
	return &Snapshot{m: m, view: view, present: m.present.clone(), coarse: m.coarse.Clone()}, nil
}

// overlay is a view in whose scans some pages of the scanned volume are added or replaced.
type overlay struct {
	View
	pages map[uint64][]byte
}

// Scan implements Reader for the table Pages.
func (o overlay) Scan(volume uuid.UUID, t Table, from uint64, keysOnly bool, fn func(uint64, []byte) (bool, error)) error {
	keys := slices.Sorted(maps.Keys(o.pages))
	i, _ := slices.BinarySearch(keys, from)
	more := true
	yieldUpTo := func(last uint64) (err error) {
		for ; more && err == nil && i < len(keys) && keys[i] <= last; i++ {
			more, err = fn(keys[i], o.pages[keys[i]])
		}
		return err
	}
	err := o.View.Scan(volume, t, from, keysOnly, func(key uint64, value []byte) (bool, error) {
		err := yieldUpTo(key)
		if more && err == nil && o.pages[key] == nil {
			more, err = fn(key, value)
		}
		return more, err
	})
	if err != nil {
		return err
	}
	return yieldUpTo(^uint64(0))
}
