package readcache

import (
	"math"
	"path/filepath"
	"sync/atomic"
)

// DiskVolume is one volume's part of a Disk. All methods may be called concurrently.
type DiskVolume struct {
	d      *Disk
	tag    uint64
	number uint32
	packed atomic.Int64 // blocks in packs; changed under d.mu

	guessed atomic.Int64  // see TakeGoodGuesses
	space   atomic.Uint64 // the high bits of the keys of its hot blocks

	// Guarded by d.mu.
	blocks int64 // that hold data in its lines' slots
	pinned int64 // lines reserved
	hot    int64 // lines that are protected, pinned or warm

	probation int64 // lines in that list
}

// TakeGoodGuesses returns how many Speculated lines have had their first read since the last call.
func (v *DiskVolume) TakeGoodGuesses() int64 {
	if v.guessed.Load() == 0 {
		return 0
	}
	return v.guessed.Swap(0)
}

// ResidentBytes returns how much of the volume is on the disk, counted in 4 KiB blocks.
func (v *DiskVolume) ResidentBytes() int64 {
	v.d.mu.Lock()
	defer v.d.mu.Unlock()
	if !v.d.Up() {
		return 0
	}
	return (v.blocks + v.packed.Load()) * blockSectors * sectorBytes
}

// findLocked returns the slot of the line that holds a sector, or 0.
func (v *DiskVolume) findLocked(sector uint64) uint32 {
	if !v.d.Up() {
		return 0
	}
	return v.d.index.find(v.number, uint32(sector/LineSectors))
}

// blockMask returns the blocks of a line whose first sector is in [from, to). Both count from the
// start of the volume.
func blockMask(line, from, to uint64) uint16 {
	below := func(sector uint64) uint16 {
		n := min(max(sector, line*LineSectors)-line*LineSectors, LineSectors)
		return 1<<((n+blockSectors-1)/blockSectors) - 1
	}
	return below(to) &^ below(from)
}

// overlapMask returns the blocks of a line that have any sector in [from, to).
func overlapMask(line, from, to uint64) uint16 { return blockMask(line, from-from%blockSectors, to) }

// Contains reports whether the index lists data for all n sectors from start on. It does no I/O, so
// a Read may still miss.
func (v *DiskVolume) Contains(start, n uint64) bool {
	v.d.mu.Lock()
	defer v.d.mu.Unlock()
	for line := start / LineSectors; line*LineSectors < start+n; line++ {
		if !v.d.Up() || overlapMask(line, start, start+n)&^v.d.index.blocksOf(v, line) != 0 {
			return false
		}
	}
	return true
}

// HasLine reports whether the line that contains a sector has a slot.
func (v *DiskVolume) HasLine(sector uint64) bool {
	v.d.mu.Lock()
	defer v.d.mu.Unlock()
	return v.findLocked(sector) != 0
}

// scanStep is the number of slots or lines that a long operation visits per hold of the lock.
const scanStep = 4096

// eachSlot calls visit, with the lock held, for the volume's slots in [from, to). It reports
// whether later slots may belong to the volume.
func (v *DiskVolume) eachSlot(from, to uint32, visit func(s uint32, e *entry)) (more bool) {
	x := &v.d.index
	for more = true; more && from < to; {
		v.d.mu.Lock()
		for end := min(from+scanStep, to, x.slots+1); from < end; from++ {
			if e := &x.entries[from]; e.volume == v.number && e.list != listFree {
				visit(from, e)
			}
		}
		more = from <= x.slots && v.blocks > 0
		v.d.mu.Unlock()
	}
	return more
}

// eachLine calls visit, with the lock held, for the cached lines with a sector in [from, to).
func (v *DiskVolume) eachLine(from, to uint64, visit func(s uint32, e *entry)) {
	line, end := from/LineSectors, (to+LineSectors-1)/LineSectors
	if end-line > uint64(v.d.maxSlots) {
		v.eachSlot(1, math.MaxUint32, func(s uint32, e *entry) {
			if uint64(e.line) >= line && uint64(e.line) < end {
				visit(s, e)
			}
		})
		return
	}
	for line < end {
		v.d.mu.Lock()
		for stop := min(line+scanStep, end); line < stop; line++ {
			if s := v.findLocked(line * LineSectors); s != 0 {
				visit(s, &v.d.index.entries[s])
			}
		}
		v.d.mu.Unlock()
	}
}

// Drop frees all lines of the volume, and forgets its hot blocks. Queued writes still take effect, unless
// the index is loading.
func (v *DiskVolume) Drop() {
	v.space.Store(v.d.c.blocks.newSpace())
	v.cancelWhileLoading()
	v.d.whenLoaded(func() {
		v.eachSlot(1, math.MaxUint32, func(s uint32, _ *entry) { v.d.index.setBlocks(s, 0) })
		v.scanCells(v.d.index.clearCell)
		raise(v.d.wake)
	})
}

// Abandon ranks the volume's lines like Speculated ones, so they are evicted first unless they are read again.
func (v *DiskVolume) Abandon() {
	v.d.whenLoaded(func() {
		v.eachSlot(1, math.MaxUint32, func(s uint32, _ *entry) { v.d.index.move(s, listSpeculative) })
	})
}

// Protect makes the cached lines among n sectors from start on part of the hot set.
func (v *DiskVolume) Protect(start, n uint64) {
	v.eachLine(start, start+n, func(s uint32, _ *entry) { v.d.index.protect(s) })
	v.eachCell(start, start+n, func(c uint32) { v.d.index.packed.cell(c).reuse = maxFreq })
}

// HotLines returns the numbers of the volume's hot lines in one part of the disk (4 GiB), and the
// cursor of the next part. The first cursor is 0, and so is the one after the last part. The last
// parts have the lines of packed blocks.
func (v *DiskVolume) HotLines(cursor uint32) (lines []uint32, next uint32) {
	const part = 1 << 16
	if cursor >= packCursor {
		return v.packedLines(cursor)
	}
	cursor = min(cursor, v.d.maxSlots)
	if v.eachSlot(cursor+1, cursor+1+part, func(_ uint32, e *entry) {
		if e.isHot() {
			lines = append(lines, e.line)
		}
	}) {
		next = cursor + part
	} else if v.packed.Load() > 0 {
		// All volumes reach the packs at the same cursor, so a caller can page through several together.
		v.d.mu.Lock()
		defer v.d.mu.Unlock()
		if next = cursor + part; next >= v.d.index.slots {
			next = packCursor
		}
	}
	return lines, next
}

// PinLimit returns how many bytes all pinned volumes together may reserve: nine tenths of the size
// that the disk can reach on its file system.
func (d *Disk) PinLimit() int64 {
	if !d.Up() {
		return 0
	}
	slots := int64(d.maxSlots)
	if free, err := d.fs.Free(filepath.Dir(d.path)); err == nil {
		d.mu.Lock()
		slots = min(slots, int64(d.slotsLocked())+slotsIn(min(free-d.c.o.ReserveBytes, d.size)+d.share.Borrowed))
		d.mu.Unlock()
	}
	return slots * 9 / 10 * lineBytes
}

// Pinned returns the bytes that the volume has reserved.
func (v *DiskVolume) Pinned() int64 {
	v.d.mu.Lock()
	defer v.d.mu.Unlock()
	return v.pinned * lineBytes
}

// Pin reserves size bytes for the volume and exempts its lines from eviction. Size 0 unpins it.
// The caller keeps the total within PinLimit.
func (v *DiskVolume) Pin(size int64) {
	d, lines := v.d, (size+lineBytes-1)/lineBytes
	d.mu.Lock()
	was := v.pinned
	v.pinned, d.pinned = lines, d.pinned+lines-was
	d.index.volumes[v.number] = v
	d.mu.Unlock()
	if lines > 0 {
		d.whenLoaded(func() { v.scanCells(d.index.clearCell) }) // packs can be evicted
	}
	if was > 0 && lines == 0 {
		v.eachSlot(1, math.MaxUint32, func(s uint32, e *entry) {
			if e.list == listPinned {
				d.index.move(s, listProbation)
			}
		})
	}
}

// Grow raises the reservation of a pinned volume to size bytes.
func (v *DiskVolume) Grow(size int64) {
	d, lines := v.d, (size+lineBytes-1)/lineBytes
	d.mu.Lock()
	defer d.mu.Unlock()
	if v.pinned > 0 && lines > v.pinned {
		v.pinned, d.pinned = lines, d.pinned+lines-v.pinned
	}
}

// IsHot reports whether the line that contains a sector is hot or warm, or its block is packed.
func (v *DiskVolume) IsHot(sector uint64) bool {
	v.d.mu.Lock()
	defer v.d.mu.Unlock()
	s := v.findLocked(sector)
	line := sector / LineSectors
	packed, _ := v.d.index.packed.find(v, line, overlapMask(line, sector, sector+1))
	return packed != 0 || s != 0 && v.d.index.entries[s].isHot()
}

// Touch counts a read that was served elsewhere. blocks has a bit for each 4 KiB of the sector's line.
func (v *DiskVolume) Touch(sector uint64, blocks uint16) {
	v.eachLine(sector, sector+1, func(s uint32, _ *entry) { v.d.index.touch(s, blocks) })
}

// Outdate is Discard that takes effect at once, ahead of queued writes, and causes no I/O of its own.
func (v *DiskVolume) Outdate(start, n uint64) {
	if from, to := (start+blockSectors-1)&^(blockSectors-1), (start+n)&^(blockSectors-1); from < to {
		v.forget(from, to)
	}
}
