package readcache

import (
	"context"
	"errors"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/isergate/isergate/cache/vfs"
)

// Source says why data enters a Disk, which decides how long it stays.
type Source uint8

// The sources of data.
const (
	Written    Source = iota // it was written to the volume
	Fetched                  // it was read, or may be read soon
	Prefetched               // it is known to be hot

	// Updates without data.
	discarded
	markedRead
)

const (
	batchBytes   = 2 << 20 // one batch is being written while the next one fills
	batchUpdates = 4096
	// stallTimeout is how long the writer may take for a batch before callers stop waiting for it.
	stallTimeout = 5 * time.Second
	syncInterval = 30 * time.Second
	// A sync waits for a second with fewer than busyUpdates, but no longer than maxSyncDelay.
	busyUpdates  = 256
	maxSyncDelay = 5*time.Minute - syncInterval
	growInterval = 10 * time.Second // between attempts to grow on a full file system
)

// batch is a list of updates, with their data in the same order.
type batch struct {
	updates []update
	data    []byte
}

type update struct {
	v        *DiskVolume
	from, to uint64 // sectors
	version  uint64
	source   Source
}

// Write queues a copy of p. Writes and discards take effect in the order of the calls. If the queue
// is full, Write waits until ctx ends or the disk stalls. It reports whether p was queued.
func (v *DiskVolume) Write(ctx context.Context, p Piece, source Source) bool {
	if len(p.Data) == 0 || len(p.Data)%sectorBytes != 0 || p.Sector/LineSectors != (p.end()-1)/LineSectors {
		panic("readcache: a piece must be whole sectors of one line")
	}
	return p.Version != 0 && v.d.enqueue(ctx, update{v, p.Sector, p.end(), p.Version, source}, p.Data)
}

// Discard frees the space of the whole blocks among n sectors from start on. It waits as Write does.
func (v *DiskVolume) Discard(ctx context.Context, start, n uint64) {
	from, to := (start+blockSectors-1)&^(blockSectors-1), (start+n)&^(blockSectors-1)
	if from < to {
		v.d.enqueue(ctx, update{v: v, from: from, to: to, source: discarded}, nil)
	}
}

// MarkRead counts the miss for which sectors were just queued as their first read. It waits as Write
// does.
func (v *DiskVolume) MarkRead(ctx context.Context, start, n uint64) {
	v.d.enqueue(ctx, update{v: v, from: start, to: start + n, source: markedRead}, nil)
}

func (d *Disk) enqueue(ctx context.Context, u update, data []byte) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	q := &d.queue
	for len(q.data)+len(data) > batchBytes || len(q.updates) == batchUpdates {
		if !d.waitLocked(ctx) {
			d.c.stats.mediaSkipped.Inc()
			return false
		}
	}
	if !d.Up() {
		return false
	}
	q.updates, q.data = append(q.updates, u), append(q.data, data...)
	d.queued++
	d.wakeWriter()
	return true
}

// Wait reports whether everything queued so far has become readable, and would survive the end of
// the process. It gives up when ctx ends or the disk stalls.
func (d *Disk) Wait(ctx context.Context) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for queued := d.queued; d.applied < queued; {
		if !d.waitLocked(ctx) {
			return false
		}
	}
	return d.Up()
}

// waitLocked releases the lock until the writer makes progress, and reports whether it did.
func (d *Disk) waitLocked(ctx context.Context) bool {
	left, progress := stallTimeout, d.progress
	if !d.busySince.IsZero() {
		left -= time.Since(d.busySince)
	}
	if left <= 0 || !d.Up() || ctx.Err() != nil {
		return false
	}
	d.mu.Unlock()
	defer d.mu.Lock()
	select {
	case <-progress:
		return true
	case <-time.After(left):
	case <-ctx.Done():
	}
	return false
}

func (d *Disk) signalLocked() {
	close(d.progress)
	d.progress = make(chan struct{})
}

func (d *Disk) wakeWriter() {
	select {
	case d.wake <- struct{}{}:
	default:
	}
}

// writeLoop is the only writer of both files.
func (d *Disk) writeLoop() {
	var b batch
	for last := false; !last && d.Up(); {
		select {
		case <-d.wake:
		case <-d.stop:
			last = true
		}
		d.mu.Lock()
		b, d.queue = d.queue, batch{b.updates[:0], b.data[:0]}
		d.busySince = time.Now()
		d.signalLocked()
		d.mu.Unlock()
		if err := d.apply(b); err != nil {
			d.fail(err)
		}
		d.mu.Lock()
		d.applied += uint64(len(b.updates))
		d.busySince = time.Time{}
		d.signalLocked()
		d.mu.Unlock()
	}
}

func (d *Disk) apply(b batch) error {
	for len(b.updates) > 0 {
		u, n := b.updates[0], 1 // u grows to cover the updates that continue it in its line
		if u.source >= discarded {
			u.applyToIndex()
			b.updates = b.updates[1:]
			continue
		}
		for ; n < len(b.updates) && u.to%LineSectors != 0; n++ {
			next := &b.updates[n]
			if next.v != u.v || next.from != u.to || next.source != u.source {
				break
			}
			u.to = next.to
		}
		seals, data := d.scratch[:0], b.data[:(u.to-u.from)*sectorBytes]
		for _, part := range b.updates[:n] {
			for sector := part.from; sector < part.to; sector++ {
				seals = le.AppendUint64(seals, u.v.seal(part.version, sector, data[(sector-u.from)*sectorBytes:]))
			}
		}
		if err := d.store(u, data, seals); err != nil {
			return err
		}
		b.updates, b.data = b.updates[n:], b.data[len(data):]
	}
	return d.saveIndex()
}

func (u update) applyToIndex() {
	if u.source == discarded {
		u.v.forget(u.from, u.to)
		return
	}
	u.v.eachLine(u.from, u.to, func(_ uint32, e *entry) { e.read |= blockMask(uint64(e.line), u.from, u.to) })
}

func (d *Disk) writesOf(slot uint32) *atomic.Uint32 { return &d.writes[slot%uint32(len(d.writes))] }

func (d *Disk) store(u update, data, seals []byte) error {
	s, err := d.place(u)
	if s == 0 {
		d.c.stats.mediaSkipped.Inc()
		return err
	}
	dataAt, sealsAt := offsets(s, u.from)
	d.writesOf(s).Add(1)
	if _, err = d.file.WriteAt(data, dataAt); err == nil {
		_, err = d.file.WriteAt(seals, sealsAt)
	}
	d.writesOf(s).Add(1)
	d.unsynced.Store(true)
	return err
}

// place enters an update in the index and returns its slot, or 0 if there is no room.
func (d *Disk) place(u update) (uint32, error) {
	x, line := &d.index, u.from/LineSectors
	d.mu.Lock()
	defer d.mu.Unlock()
	s := x.find(u.v.number, uint32(line))
	if s == 0 {
		if err := d.makeRoomLocked(); err != nil || x.lists[listFree].n == 0 {
			return 0, err
		}
		to := uint8(listProbation)
		if u.v.pinned > 0 {
			to = listPinned
		} else if u.source != Written && x.wasEvicted(u.v.number, uint32(line)) {
			to = listProtected
		}
		s = x.lists[listFree].oldest
		x.assign(s, u.v.number, uint32(line), to)
	}
	e := &x.entries[s]
	x.setBlocks(s, e.blocks|overlapMask(line, u.from, u.to))
	switch {
	case u.source == Prefetched:
		x.protect(s)
	case e.list == listProbation:
		x.move(s, listProbation) // its data is new again
	}
	return s, nil
}

// makeRoomLocked provides a free slot if it can. It releases the lock while the file grows.
func (d *Disk) makeRoomLocked() error {
	x := &d.index
	if x.lists[listFree].n == 0 && x.slots < d.maxSlots && time.Since(d.fullAt) >= growInterval {
		slots := min(x.slots+groupSlots, d.maxSlots)
		d.mu.Unlock()
		err := d.extend(slots)
		d.mu.Lock()
		switch {
		case err == nil:
			x.grow(slots)
		case errors.Is(err, syscall.ENOSPC):
			if d.fullAt.IsZero() {
				d.c.o.Logger.Warn("read cache cannot grow: its file system is nearly full", "path", d.path, "bytes", fileBytes(x.slots))
			}
			d.fullAt = time.Now()
		default:
			return err
		}
	}
	if x.lists[listFree].n == 0 {
		x.evict()
	}
	return nil
}

func (d *Disk) extend(slots uint32) error {
	if free, err := d.fs.Free(filepath.Dir(d.path)); err == nil && free < d.c.o.ReserveBytes+groupBytes {
		return syscall.ENOSPC
	}
	return vfs.Extend(d.file, fileBytes(slots))
}

// syncLoop limits what a power cut takes from the cache. Correctness does not depend on it.
// A sync writes all dirty pages at once, which stalls a journal on the same device, so a busy cache
// is left to the kernel's background writeback.
func (d *Disk) syncLoop() {
	for d.sleep(syncInterval - time.Second) {
		for began := time.Now(); ; {
			before := d.appliedUpdates()
			if !d.sleep(time.Second) {
				return
			}
			if d.appliedUpdates()-before < busyUpdates || time.Since(began) > maxSyncDelay {
				break
			}
		}
		d.sync()
		d.wakeWriter() // reads change the index too
	}
}

// sleep reports whether the time passed before the disk was closed.
func (d *Disk) sleep(duration time.Duration) bool {
	select {
	case <-d.stop:
		return false
	case <-time.After(duration):
		return true
	}
}

func (d *Disk) appliedUpdates() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.applied
}

func (d *Disk) sync() {
	if d.Up() && d.unsynced.Swap(false) {
		if err := errors.Join(d.file.SyncData(), d.indexFile.SyncData()); err != nil {
			d.fail(err)
		}
	}
}
