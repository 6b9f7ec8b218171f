package readcache

import "math"

// Warm lines are those that a replica keeps for a takeover. They survive scans, but are evicted before
// any hot line. A read makes them hot, and so does a restart.

// WarmRoom returns how many bytes of new lines can be Warmed without evicting hot or warm lines.
func (d *Disk) WarmRoom() int64 {
	limit, usage := d.PinLimit(), d.Usage()
	return max(limit-usage.Hot-usage.Warm, 0)
}

// HotBytes returns the space of the volume's hot and warm lines, and of its packed blocks.
func (v *DiskVolume) HotBytes() int64 {
	v.d.mu.Lock()
	defer v.d.mu.Unlock()
	if !v.d.Up() {
		return 0
	}
	return v.hot*lineBytes + v.packed.Load()*blockBytes
}

// KeepWarm makes the cached lines among n sectors from start on the newest warm lines, unless they are hot.
func (v *DiskVolume) KeepWarm(start, n uint64) {
	v.eachLine(start, start+n, func(s uint32, e *entry) {
		if e.list != listProtected {
			v.d.index.warm(s)
		}
	})
}

// Demote makes the volume's hot lines warm.
func (v *DiskVolume) Demote() {
	d := v.d
	d.mu.Lock()
	l := d.load
	if l != nil && l.demoted == nil { // a starting node demotes most of its volumes, and one pass does for all
		batch := map[uint32]*DiskVolume{}
		l.demoted, l.changes = batch, append(l.changes, func() { d.demote(batch) })
	}
	if l != nil {
		l.demoted[v.number] = v
	}
	d.mu.Unlock()
	if l == nil && v.HotBytes() > 0 {
		d.demote(map[uint32]*DiskVolume{v.number: v})
	}
}

// demote makes the hot lines of volumes warm. They are given by number.
func (d *Disk) demote(volumes map[uint32]*DiskVolume) {
	x := &d.index
	d.endDemotions()
	d.mu.Lock()
	chosen := make([]bool, len(x.volumes))
	d.mu.Unlock()
	for number := range volumes {
		chosen[number] = true
	}
	isChosen := func(number uint32) bool { return int(number) < len(chosen) && chosen[number] }
	for s, more := uint32(1), true; more; {
		d.mu.Lock()
		for end := min(s+scanStep, x.slots+1); s < end; s++ {
			switch e := &x.entries[s]; {
			case e.list != listProtected:
			case isChosen(e.volume):
				x.warm(s)
			case e.volume == packVolume:
				k := x.packed.packs.at(e.line)
				for i := range eachBit(k.used) {
					if isChosen(k.cells[i].volume) {
						k.cells[i].reuse = 0
					}
				}
			}
		}
		more = s <= x.slots
		d.mu.Unlock()
	}
}

// endDemotions lets no further volume join the demotions that wait for the index.
func (d *Disk) endDemotions() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.load != nil {
		d.load.demoted = nil
	}
}

// Promote makes the volume's warm lines hot.
func (v *DiskVolume) Promote() {
	v.d.endDemotions()
	v.d.whenLoaded(func() { v.eachHot(listWarm, v.d.index.protect) })
}

// Sweep lets scans evict the warm lines that have not been made or kept warm since the last Sweep.
func (v *DiskVolume) Sweep() {
	x := &v.d.index
	v.eachHot(listWarm, func(s uint32) {
		if x.entries[s].reuse == 0 {
			x.move(s, listProbation)
		}
		x.entries[s].reuse = 0
	})
}

// eachHot calls visit, with the lock held, for the volume's slots in a list that countsAsHot.
func (v *DiskVolume) eachHot(list uint8, visit func(s uint32)) {
	if v.HotBytes() == 0 {
		return
	}
	v.eachSlot(1, math.MaxUint32, func(s uint32, e *entry) {
		if e.list == list {
			visit(s)
		}
	})
}

func (x *index) warm(s uint32) {
	if e := &x.entries[s]; e.list != listPinned {
		e.reuse = 1
		x.move(s, listWarm)
	}
}
