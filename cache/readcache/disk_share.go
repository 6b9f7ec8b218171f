package readcache

import (
	"context"
	"errors"
)

// Share describes another store that borrows the space which a Disk does not use. That store shrinks
// when the disk grows, except that it may claim up to half of the space that hot, warm and pinned lines leave.
type Share struct {
	Borrowed, Claimed int64 // bytes
}

// SetShare sets what the other store has and claims.
func (d *Disk) SetShare(s Share) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.share = s
}

func (d *Disk) borrowed() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.share.Borrowed
}

// Footprint returns the size of the data file, and the number of lines that were evicted so far.
func (d *Disk) Footprint() (bytes int64, evictions uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return fileBytes(d.slotsLocked()), d.index.evicted
}

// FreeBytes returns the space of the data file's free slots.
func (d *Disk) FreeBytes() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return int64(d.index.lists[listFree].n) * slotBytes
}

// ResidentBytes returns the sum of all volumes' ResidentBytes.
func (d *Disk) ResidentBytes() (n int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, v := range d.index.volumes {
		if v != nil {
			n += (v.blocks + v.packed.Load()) * blockBytes
		}
	}
	return n
}

// limitLocked returns the number of slots to which the file may grow.
func (d *Disk) limitLocked() uint32 {
	lists := &d.index.lists
	cold := int64(d.maxSlots)*9/10 - int64(lists[listProtected].n+lists[listWarm].n) - d.pinned
	return uint32(max(slotsIn(d.size-d.share.Claimed), int64(d.maxSlots)-max(cold, 0)/2))
}

// Yield shrinks the data file to size bytes, and reports whether it did. It evicts lines only for
// space that is claimed. It waits as Wait does.
func (d *Disk) Yield(ctx context.Context, size int64) bool {
	x, keep := &d.index, uint32(slotsIn(size))
	possible := func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		return d.Up() && size >= 0 && keep < x.slots && keep >= min(x.slots-x.lists[listFree].n, d.limitLocked())
	}
	if !possible() {
		return false
	}
	before, _ := d.Footprint()
	for slots := uint32(slotsIn(before)); slots > keep; { // others' updates are applied between the steps
		slots -= min(slots-keep, groupSlots)
		left := slots
		vacate := update{source: callback, call: func() {
			if !possible() || left >= x.slots {
				return
			}
			if err := d.vacate(left); err != nil {
				d.fail(err)
			}
		}}
		if !d.enqueue(ctx, vacate, 0) || !d.Wait(ctx) {
			return false
		}
	}
	now, _ := d.Footprint()
	return now <= size
}

// vacate moves the content of the slots beyond keep to earlier ones, and truncates the files. Only the
// writer calls it.
func (d *Disk) vacate(keep uint32) (err error) {
	x := &d.index
	d.mu.Lock()
	for s := x.slots; s > keep && err == nil; s-- {
		if err = d.evictOneLocked(newcomer{}); err == nil && x.entries[s].list != listFree && x.lists[listFree].n > 0 {
			err = d.relocateLocked(s, x.lists[listFree].oldest)
		}
		d.removeLastLocked()
	}
	d.mu.Unlock()
	return errors.Join(err, d.truncateFiles())
}

// relocateLocked moves a line or a pack to a free slot. It releases the lock while it copies.
func (d *Disk) relocateLocked(from, to uint32) (err error) {
	buf := slotBuffers.Get().(*[slotBytes]byte)
	defer slotBuffers.Put(buf)
	data, seals := buf[:lineBytes], buf[lineBytes:]
	d.mu.Unlock()
	unreadable := d.readSealed(context.Background(), from, 0, data, seals)
	if unreadable == nil {
		err = d.writeSealed(to, 0, false, seals, data)
	}
	d.mu.Lock()
	x := &d.index
	switch e := x.entries[from]; {
	case unreadable != nil:
		d.readFailed(d.dataOffset(from, 0), unreadable)
	case e.list == listFree: // outdated meanwhile
	case e.volume == packVolume:
		x.move(from, listFree)
		x.assignPack(to, e.line)
		x.packed.markChanged(e.line)
		for i := range eachBit(x.packed.packs.at(e.line).used) {
			x.placed = append(x.placed, x.placeOfCell(e.line*packCells+i))
		}
	default:
		x.setBlocks(from, 0)
		x.assign(to, e.volume, e.line, e.list)
		x.setBlocks(to, e.blocks)
		x.entries[to].read, x.entries[to].reuse = e.read, e.reuse
	}
	return err
}

// vacated reports whether the file has shrunk since a reader found a slot.
func (d *Disk) vacated(slot uint32) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slot > d.index.slots
}
