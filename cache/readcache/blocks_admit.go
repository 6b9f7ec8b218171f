package readcache

import (
	"math/bits"
	"sync/atomic"
)

// Retain offers data that a host has read, and that has matched its seal, to the memory. It copies the
// whole blocks that were also read from the disk a short while ago, and those that replace an older
// version. It never waits for a reader.
func (v *DiskVolume) Retain(p Piece) {
	c, x := v.d.c, &v.d.c.blocks
	line := p.Sector / LineSectors
	whole := blockMask(line, p.Sector, p.end()-p.end()%blockSectors)
	if whole == 0 || p.Version == 0 {
		return
	}
	first := v.blockKey(line * LineSectors)
	wanted := x.history.note(first, whole)
	small := len(p.Data) <= maxRefreshed
	if x.admitAll {
		wanted = whole
	} else if wanted != 0 && small && !x.mayReplace() {
		wanted = 0
	}
	// Large reads skip these searches: a stale block of theirs returns after a second read.
	if small {
		for block := range eachBit(whole &^ wanted) {
			if x.find(first+uint64(block)) != 0 {
				wanted |= 1 << block
			}
		}
	}
	if wanted == 0 || !c.enter(1, closedLoans) {
		return
	}
	defer c.leaveLoan(1)

	var cells [cellsPerFrame]uint32
	c.mu.Lock()
	for block := range eachBit(wanted) {
		cells[block] = c.placeBlockLocked(first+uint64(block), p.Version)
	}
	c.mu.Unlock()
	for block, n := range cells {
		if n != 0 {
			sector := line*LineSectors + uint64(block)*blockSectors
			copy(c.cellBytes(n), p.Data[(sector-p.Sector)*sectorBytes:])
			x.cells[n].unclaim()
		}
	}
}

// maxRefreshed is the longest read whose blocks replace their older versions at once.
const maxRefreshed = 16 << 10

const replaceEvery = 8

// mayReplace admits only one in replaceEvery repeated small reads while admissions evict blocks. If the data
// exceeds the memory, most blocks are no hotter than those, and their copies would cost more than hits save.
func (x *blockIndex) mayReplace() bool {
	return !x.replacing.Load() || mix(uint64(x.history.clock.Load()))%replaceEvery == 0
}

// placeBlockLocked returns a claimed cell that is assigned to the block. It returns 0 if the block is
// there already, or if no cell is available.
func (c *Cache) placeBlockLocked(key, version uint64) uint32 {
	x := &c.blocks
	n := x.find(key)
	switch e := &x.cells[n]; {
	case n == 0:
		n = c.claimCellLocked()
	case e.version == version:
		return 0
	case !e.claim(): // readers hold the other version
		x.forgetLocked(n)
		n = c.claimCellLocked()
	}
	if n != 0 {
		x.assignLocked(n, key, version)
	}
	return n
}

// readHistory remembers which blocks were read from the disk, until as many others have been read as
// the memory holds. Data that is read once, or in a loop that exceeds the memory, is therefore never
// copied. Races only lose entries.
type readHistory struct {
	// An entry has a line's fingerprint (16 bits), its blocks (16) and the clock at its first read (32).
	lines []atomic.Uint64
	clock atomic.Uint32 // blocks that were read
}

func (h *readHistory) init(cells int) { h.lines = make([]atomic.Uint64, cells) }

// note records a read of blocks of a line, and returns those that were read before.
func (h *readHistory) note(line uint64, blocks uint16) (repeated uint16) {
	hash := mix(line)
	entry := &h.lines[hash>>32*uint64(len(h.lines))>>32]
	now := h.clock.Add(uint32(bits.OnesCount16(blocks)))
	was := entry.Load()
	fingerprint, read, since := uint16(was>>48), uint16(was>>32), uint32(was)
	switch current := read != 0 && now-since <= uint32(len(h.lines)); {
	case current && fingerprint == uint16(hash):
	case current && mix(uint64(now))%2 == 0:
		return 0 // two lines that always replaced each other here would never be kept
	default:
		read, since = 0, now
	}
	entry.Store(uint64(uint16(hash))<<48 | uint64(read^blocks)<<32 | uint64(since))
	return read & blocks
}
