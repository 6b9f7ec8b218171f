package vfs

import (
	"maps"
	"slices"
)

// MakeUnreadable has reads of the 4 KiB blocks that match fail with EIO, and returns their number.
// Like a drive's pending sector, such a block survives a crash and a rename, and is readable again
// once it is overwritten. Blocks of zeros are left out. match must not call m or keep data.
func (m *Mem) MakeUnreadable(match func(name string, data []byte) bool) (blocks int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(m.names)) { // sorted, because match may draw from a seed
		pages := m.names[name].pages
		for _, i := range slices.Sorted(maps.Keys(pages)) {
			if p := pages[i]; p.data != zeroPage && match(name, p.data[:]) {
				p.unreadable = true
				blocks++
			}
		}
	}
	return blocks
}

// MakeReadable undoes MakeUnreadable.
func (m *Mem) MakeReadable() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, n := range m.names {
		for _, p := range n.pages {
			p.unreadable = false
		}
	}
}
