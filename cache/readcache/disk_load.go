package readcache

// loading is the state of a Disk whose index is incomplete. Disk.mu guards it.
type loading struct {
	slots   uint32   // of the data file
	changes []func() // to whole volumes, in order; see whenLoaded
	// demoted has the volumes of a change that others can still join; see Demote.
	demoted map[uint32]*DiskVolume
}

// loadAll completes the index. The writer starts afterwards, so it reuses no slot that holds data.
func (d *Disk) loadAll() {
	l := d.load // only this goroutine changes it
	d.loadIndex(l.slots)
	if err := d.loadPacks(); err != nil {
		d.fail(err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := 0; i < len(l.changes); i++ {
		change := l.changes[i]
		d.mu.Unlock()
		change()
		d.mu.Lock()
	}
	d.load, d.index.loaded = nil, true
	d.search.Store(nil)
}

// whenLoaded makes a change that must reach all lines of a volume: now, or once the index has them.
func (d *Disk) whenLoaded(change func()) {
	d.mu.Lock()
	l := d.load
	if l != nil {
		l.changes = append(l.changes, change)
	}
	d.mu.Unlock()
	if l == nil {
		change()
	}
}

// cancelWhileLoading voids the volume's queued updates, for which no caller can wait yet.
func (v *DiskVolume) cancelWhileLoading() {
	d := v.d
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.load == nil {
		return
	}
	for i := range d.queue.updates {
		if u := &d.queue.updates[i]; u.v == v {
			*u = update{source: callback, call: func() {}}
		}
	}
}

// slotsLocked returns the slots of the data file, including those that the index has yet to load.
func (d *Disk) slotsLocked() uint32 {
	if d.load != nil {
		return d.load.slots
	}
	return d.index.slots
}

// holderLocked returns a volume that is about to get data. pruneLocked may have released it.
func (d *Disk) holderLocked(tag uint64) *DiskVolume {
	v := d.volumeLocked(tag)
	d.index.volumes[v.number] = v
	return v
}
