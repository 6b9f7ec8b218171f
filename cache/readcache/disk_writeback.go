package readcache

import (
	"errors"
	"math/bits"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
)

// The writer writes to the page cache, which absorbs overwrites and keeps hits fast. Left alone, the
// kernel would write all of the file's dirty pages at once, every 30 seconds, in front of the journal's
// syncs. So two goroutines sweep the file and write it back in small steps.
//
// New blocks come from moves and fetches. They are seldom written again soon, so one sweep writes them
// back about as fast as they arrive. It passes over slots with overwritten blocks, which are likely to
// be overwritten again. The other sweep writes everything, once in sweepInterval.
const (
	blockBytes = blockSectors * sectorBytes

	sweepInterval = 10 * time.Second
	stepBlocks    = 512 << 10 / blockBytes
	// After a step a sweep rests up to restFactor times as long, and less as its backlog grows.
	restFactor = 15
	maxRest    = time.Second

	// The sweep of new blocks leaves minFreshBlocks, so that blocks which share a page of seals are
	// written together. It does not rest above maxFreshBlocks.
	minFreshBlocks = 16 << 20 / blockBytes
	maxFreshBlocks = 96 << 20 / blockBytes

	syncInterval  = 30 * time.Second
	maxSyncBlocks = 4 << 20 / blockBytes // a sync waits until no more than this is dirty
)

// dirtyLimit returns how many blocks may be dirty: a sixteenth of the machine's memory, which is less
// than the tenth at which Linux starts its own writeback, and at most 2 GiB.
func dirtyLimit() int64 {
	var info unix.Sysinfo_t
	_ = unix.Sysinfo(&info) // cannot fail with a valid pointer
	return min(max(int64(info.Totalram)*int64(info.Unit)/16, 64<<20), 2<<30) / blockBytes
}

// dirtySet has slots that were written to the page cache since a sweep last passed them. Disk.mu
// guards it.
type dirtySet struct {
	groups []uint64 // one bit per slot; the blocks are in entry.dirty
	blocks int64
	urgent int64         // above so many blocks, the set's sweep does not rest
	wake   chan struct{} // buffered: the set has grown beyond a threshold
}

func newDirtySet(slots uint32, urgent int64) dirtySet {
	return dirtySet{groups: make([]uint64, slots/groupSlots+1), urgent: urgent, wake: make(chan struct{}, 1)}
}

func (s *dirtySet) has(slot uint32) bool {
	return s.groups[(slot-1)/groupSlots]&(1<<((slot-1)%groupSlots)) != 0
}

// add enters a slot, or counts more blocks for it.
func (s *dirtySet) add(slot uint32, blocks uint16) {
	s.groups[(slot-1)/groupSlots] |= 1 << ((slot - 1) % groupSlots)
	if s.blocks += int64(bits.OnesCount16(blocks)); s.blocks > s.urgent {
		raise(s.wake)
	}
}

// remove takes out a slot with all its dirty blocks, if the set has it.
func (s *dirtySet) remove(slot uint32, blocks uint16) {
	if s.has(slot) {
		s.groups[(slot-1)/groupSlots] &^= 1 << ((slot - 1) % groupSlots)
		s.blocks -= int64(bits.OnesCount16(blocks))
	}
}

// dirtiedLocked records a finished write, and waits while the limit is exceeded. overwrite says that
// the slot already held one of the blocks.
func (d *Disk) dirtiedLocked(slot uint32, blocks uint16, overwrite bool) {
	e := &d.index.entries[slot]
	if overwrite || blocks&e.dirty != 0 {
		d.fresh.remove(slot, e.dirty)
	} else if e.dirty == 0 || d.fresh.has(slot) {
		below := d.fresh.blocks <= minFreshBlocks
		if d.fresh.add(slot, blocks); below && d.fresh.blocks > minFreshBlocks {
			raise(d.fresh.wake)
		}
	}
	d.dirty.add(slot, blocks&^e.dirty)
	e.dirty |= blocks
	for d.dirty.blocks > d.maxDirty && d.Up() && !d.stopping() {
		progress := d.progress
		d.mu.Unlock()
		select {
		case <-progress:
		case <-d.stop:
		}
		d.mu.Lock()
	}
}

func (d *Disk) stopping() bool {
	select {
	case <-d.stop:
		return true
	default:
		return false
	}
}

// writeBackLoop also limits what a power cut takes from the cache. Correctness does not depend on it.
func (d *Disk) writeBackLoop() {
	for began, synced := time.Now(), time.Now(); d.rest(&d.dirty, sweepInterval-time.Since(began)) && d.Up(); {
		began = time.Now()
		d.sweep()
		if time.Since(synced) >= syncInterval && d.blocksIn(&d.dirty) <= maxSyncBlocks {
			synced = time.Now()
			d.sync()
			raise(d.wake) // reads change the index too
		}
	}
}

// sweep writes the dirty slots back, in the order of the file.
func (d *Disk) sweep() {
	for from, ok := uint32(0), true; ok && d.blocksIn(&d.dirty) > 0; {
		if from, ok = d.step(&d.dirty, from); from == 0 {
			return
		}
	}
}

// writeFreshLoop sweeps the slots that have only new blocks, while there are more than minFreshBlocks.
func (d *Disk) writeFreshLoop() {
	for from, ok := uint32(0), true; ok && d.Up(); {
		if d.blocksIn(&d.fresh) > minFreshBlocks {
			from, ok = d.step(&d.fresh, from)
			continue
		}
		select {
		case <-d.fresh.wake:
		case <-d.stop:
			return
		}
	}
}

// step writes back some slots of a set after from, and rests. It returns the last slot that it has
// passed, or 0 at the end of the file. ok is false once the disk is closing or has failed.
func (d *Disk) step(set *dirtySet, from uint32) (next uint32, ok bool) {
	after, to, some := d.takeStep(set, from)
	if to == from {
		return 0, !d.stopping()
	}
	if !some {
		return to, true
	}
	began := time.Now()
	if err := vfs.WriteBack(d.file, d.endOf(after), d.endOf(to)-d.endOf(after)); err != nil {
		if d.fail(err); !d.Up() {
			return 0, false
		}
	}
	d.mu.Lock()
	slack := 1 - float64(set.blocks)/float64(set.urgent)
	d.mu.Unlock()
	return to, d.rest(set, min(time.Duration(slack*restFactor*float64(time.Since(began))), maxRest))
}

// rest waits, unless the set is urgent. It reports false once the disk is closing.
func (d *Disk) rest(set *dirtySet, duration time.Duration) bool {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	for !d.stopping() {
		d.mu.Lock()
		urgent := set.blocks > set.urgent
		d.mu.Unlock()
		if urgent {
			return true
		}
		select {
		case <-timer.C:
			return true
		case <-set.wake:
		case <-d.stop:
		}
	}
	return false
}

func (d *Disk) blocksIn(set *dirtySet) int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return set.blocks
}

// takeStep counts the slots of a set after from as clean, until they have stepBlocks dirty blocks. They
// lie in the range (after, to], which has no dirty slot outside the set. some reports whether it took any.
func (d *Disk) takeStep(set *dirtySet, from uint32) (after, to uint32, some bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.dirty.blocks > d.maxDirty {
		d.signalLocked()
	}
	taken, end := 0, min(d.index.slots, from+scanStep*groupSlots)
	for after, to = from, from; to < end && taken < stepBlocks; {
		group := to / groupSlots
		ahead := d.dirty.groups[group] >> (to % groupSlots)
		if passOver := taken == 0 && set.groups[group] == 0; ahead == 0 || passOver {
			if to = min((group+1)*groupSlots, end); ahead != 0 {
				after = to
			}
			continue
		}
		slot := to + uint32(bits.TrailingZeros64(ahead)) + 1
		if e := &d.index.entries[slot]; set.has(slot) {
			d.dirty.remove(slot, e.dirty)
			d.fresh.remove(slot, e.dirty)
			taken, e.dirty = taken+bits.OnesCount16(e.dirty), 0
		} else if taken > 0 {
			break
		} else {
			after = slot
		}
		to = slot
	}
	return after, to, taken > 0
}

func (d *Disk) sync() {
	if d.Up() && d.unsynced.Swap(false) {
		d.mu.Lock()
		packs, locator := d.packsFile, d.locator.file
		d.mu.Unlock()
		if locator != nil {
			_ = locator.SyncData() // it may have been replaced meanwhile
		}
		err := errors.Join(d.file.SyncData(), d.indexFile.SyncData())
		if err == nil && packs != nil {
			err = packs.SyncData()
		}
		if err != nil {
			d.fail(err)
		}
	}
}
