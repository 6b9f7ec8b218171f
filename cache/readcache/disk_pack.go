package readcache

import (
	"context"
	"slices"
)

// EnablePacking lets the disk keep the few hot blocks of a line when it evicts the rest. It lists them
// in the file path.packs, which releases before 0.4.0 ignore.
func (d *Disk) EnablePacking() { d.packing.Store(true) }

// evictLocked frees a slot, unless it is needed as a pack. It releases the lock while it copies blocks.
func (d *Disk) evictLocked(s uint32) error {
	x := &d.index
	e := x.entries[s]
	x.evict(s)
	if e.volume == packVolume || !d.packing.Load() {
		return nil
	}
	moves := d.moves[:0]
	for block := range eachBit(x.packed.hotBlocks(&e)) {
		if c := x.takeCell(); c != 0 {
			x.fillCell(c, x.volumes[e.volume], e.line, block)
			moves = moves[:len(moves)+1]
			m := &moves[len(moves)-1]
			m.from = uint64(block) * blockSectors
			m.slot, m.at = x.packed.locate(c, 0)
		}
	}
	if len(moves) == 0 {
		return nil
	}
	d.mu.Unlock()
	defer d.mu.Lock()
	return d.copyBlocks(s, moves)
}

// blockMove is a block on its way to a cell. Seals do not depend on the place, so they are copied, and
// a damaged block stays a miss.
type blockMove struct {
	from, at uint64 // sectors of the old and the new slot
	slot     uint32
	data     [blockBytes]byte
	seals    [blockSectors * sealBytes]byte
}

// copyBlocks reads all blocks first, because slot s may have become their pack.
func (d *Disk) copyBlocks(s uint32, moves []blockMove) error {
	for i := range moves {
		m := &moves[i]
		if err := d.readSealed(context.Background(), s, m.from, m.data[:], m.seals[:]); err != nil {
			d.readFailed(d.dataOffset(s, m.from), err)
			clear(m.seals[:])
		}
	}
	for i := range moves {
		m := &moves[i]
		if err := d.writeSealed(m.slot, m.at, false, m.seals[:], m.data[:]); err != nil {
			return err
		}
	}
	return nil
}

// eachCell calls visit, with the lock held, for the packed blocks with a sector in [from, to).
func (v *DiskVolume) eachCell(from, to uint64, visit func(c uint32)) {
	p, first, end := &v.d.index.packed, from/LineSectors, (to+LineSectors-1)/LineSectors
	if end-first > uint64(v.d.maxSlots) {
		v.scanCells(func(c uint32) {
			if e := p.cell(c); overlapMask(uint64(e.line), from, to)>>e.block&1 != 0 {
				visit(c)
			}
		})
		return
	}
	for line := first; line < end && v.packed.Load() > 0; line++ {
		v.d.mu.Lock()
		found, cells := p.find(v, line, overlapMask(line, from, to))
		for block := range eachBit(found) {
			visit(cells[block])
		}
		v.d.mu.Unlock()
	}
}

// scanCells calls visit, with the lock held, for all packed blocks of the volume.
func (v *DiskVolume) scanCells(visit func(c uint32)) {
	p := &v.d.index.packed
	for n, more := uint32(1), true; more && v.packed.Load() > 0; n++ {
		v.d.mu.Lock()
		if more = n < p.packs.len; more {
			for i := range eachBit(p.packs.at(n).used) {
				if p.packs.at(n).cells[i].volume == v.number {
					visit(n*packCells + i)
				}
			}
		}
		v.d.mu.Unlock()
	}
}

// packCursor plus the number of a pack is a cursor of HotLines.
const packCursor = 1 << 31

func (v *DiskVolume) packedLines(cursor uint32) (lines []uint32, next uint32) {
	p, first := &v.d.index.packed, cursor-packCursor
	v.d.mu.Lock()
	for n := first; n < min(first+scanStep, p.packs.len); n++ {
		for i := range eachBit(p.packs.at(n).used) {
			if c := &p.packs.at(n).cells[i]; c.volume == v.number {
				lines = append(lines, c.line)
			}
		}
	}
	if first+scanStep < p.packs.len {
		next = cursor + scanStep
	}
	v.d.mu.Unlock()
	slices.Sort(lines)
	return slices.Compact(lines), next
}
