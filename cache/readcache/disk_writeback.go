package readcache

import (
	"errors"
	"math/bits"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
)

// The writer writes to the page cache, which absorbs overwrites and keeps hits fast. Left alone, the
// kernel would collect gigabytes and write them at once, in front of the journal's syncs. So a second
// goroutine sweeps the file and writes it back in small steps.
const (
	blockBytes = blockSectors * sectorBytes

	sweepInterval = 10 * time.Second
	stepBlocks    = 512 << 10 / blockBytes
	// After a step the sweep rests restFactor times as long, unless half of the dirty limit is used.
	restFactor = 15
	maxRest    = time.Second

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

// dirtySet has the blocks that were written to the page cache since the sweep last passed them.
// Disk.mu guards it.
type dirtySet struct {
	groups []uint64 // one bit per slot; the blocks are in entry.dirty
	blocks int64
	limit  int64
}

// dirtiedLocked records a finished write, and waits while the limit is exceeded.
func (d *Disk) dirtiedLocked(slot uint32, blocks uint16) {
	e := &d.index.entries[slot]
	d.dirty.groups[(slot-1)/groupSlots] |= 1 << ((slot - 1) % groupSlots)
	d.dirty.blocks += int64(bits.OnesCount16(blocks &^ e.dirty))
	e.dirty |= blocks
	if d.dirty.blocks > d.dirty.limit/2 {
		raise(d.hurry)
	}
	for d.dirty.blocks > d.dirty.limit && d.Up() && !d.stopping() {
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
	for synced := time.Now(); d.rest(sweepInterval) && d.Up(); {
		d.sweep()
		if time.Since(synced) >= syncInterval && d.dirtyBlocks() <= maxSyncBlocks {
			synced = time.Now()
			d.sync()
			raise(d.wake) // reads change the index too
		}
	}
}

// rest waits, unless too much is dirty. It reports false once the disk is closing.
func (d *Disk) rest(duration time.Duration) bool {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	for !d.stopping() {
		d.mu.Lock()
		urgent := d.dirty.blocks > d.dirty.limit/2
		d.mu.Unlock()
		if urgent {
			return true
		}
		select {
		case <-timer.C:
			return true
		case <-d.hurry:
		case <-d.stop:
		}
	}
	return false
}

func (d *Disk) dirtyBlocks() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.dirty.blocks
}

// sweep writes the dirty slots back, in the order of the file.
func (d *Disk) sweep() {
	for from := uint32(0); d.dirtyBlocks() > 0; {
		to, some := d.takeStep(from)
		if to == from {
			return
		}
		if some {
			began := time.Now()
			if err := vfs.WriteBack(d.file, fileBytes(from), fileBytes(to)-fileBytes(from)); err != nil {
				d.fail(err)
				return
			}
			if !d.rest(min(restFactor*time.Since(began), maxRest)) {
				return
			}
		}
		from = to
	}
}

// takeStep counts the slots after from as clean, until they have stepBlocks dirty blocks. It returns
// the last of them, and whether any was dirty.
func (d *Disk) takeStep(from uint32) (to uint32, some bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	taken, end := 0, min(d.index.slots, from+scanStep*groupSlots)
	for to = from; to < end && taken < stepBlocks; {
		group := &d.dirty.groups[to/groupSlots]
		ahead := *group >> (to % groupSlots)
		if ahead == 0 {
			to = min((to/groupSlots+1)*groupSlots, end)
			continue
		}
		to += uint32(bits.TrailingZeros64(ahead)) + 1
		*group &^= 1 << ((to - 1) % groupSlots)
		taken += bits.OnesCount16(d.index.entries[to].dirty)
		d.index.entries[to].dirty = 0
	}
	if d.dirty.blocks > d.dirty.limit {
		d.signalLocked()
	}
	d.dirty.blocks -= int64(taken)
	return to, taken > 0
}

func (d *Disk) sync() {
	if d.Up() && d.unsynced.Swap(false) {
		d.mu.Lock()
		packs := d.packsFile
		d.mu.Unlock()
		err := errors.Join(d.file.SyncData(), d.indexFile.SyncData())
		if err == nil && packs != nil {
			err = packs.SyncData()
		}
		if err != nil {
			d.fail(err)
		}
	}
}
