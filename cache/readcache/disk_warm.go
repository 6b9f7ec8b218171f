package readcache

import "math"

// Warm lines are those that a replica keeps for a takeover. They survive scans, but are evicted before
// any hot line. A read makes them hot, and so does a restart.

// WarmRoom returns how many bytes of new lines can be Warmed without evicting hot or warm lines.
func (d *Disk) WarmRoom() int64 {
	limit, usage := d.PinLimit(), d.Usage()
	return max(limit-usage.Hot-usage.Warm, 0)
}

// KeepWarm makes the cached lines among n sectors from start on the newest warm lines.
func (v *DiskVolume) KeepWarm(start, n uint64) {
	v.eachLine(start, start+n, func(s uint32, _ *entry) { v.d.index.warm(s) })
}

// Demote makes the volume's hot lines warm.
func (v *DiskVolume) Demote() {
	x := &v.d.index
	v.eachSlot(1, math.MaxUint32, func(s uint32, e *entry) {
		if e.list == listProtected {
			x.warm(s)
		}
	})
	v.scanCells(func(c uint32) { x.packed.cell(c).reuse = 0 })
}

// Promote makes the volume's warm lines hot.
func (v *DiskVolume) Promote() {
	v.eachSlot(1, math.MaxUint32, func(s uint32, e *entry) {
		if e.list == listWarm {
			v.d.index.protect(s)
		}
	})
}

func (x *index) warm(s uint32) {
	if e := &x.entries[s]; e.list != listPinned {
		e.reuse = 0
		x.move(s, listWarm)
	}
}
