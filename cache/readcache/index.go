package readcache

import (
	"fmt"
	"math/bits"
	"unsafe"

	"golang.org/x/sys/unix"
)

// index maps lines to slots of the data file and chooses which line to evict. Its arrays lie
// outside the Go heap. Slots count from 1, so zeroed memory is an empty index. Disk.mu guards it.
type index struct {
	memory  []byte
	entries []entry  // by slot
	buckets []uint32 // first slot of each hash chain
	ghosts  []uint32 // fingerprints of lines that were read and then evicted from probation
	slots   uint32   // slots that the data file has now
	lists   [listCount]list
	volumes []*DiskVolume // by entry.volume; may be nil for an empty volume
	packed  packIndex
	evicted uint64 // slots so far
	shares  shares

	changed   []uint32 // pages of the index file that need writing
	isChanged []bool   // by page

	// Once the index is loaded, it records new places for the locator. Only the writer gives them out.
	loaded bool
	placed []place
}

type entry struct {
	volume, line uint32
	chain        uint32 // next slot in the hash chain
	older, newer uint32
	blocks       uint16 // 4 KiB blocks that hold data
	read         uint16 // blocks that have been read
	dirty        uint16 // blocks of the slot that await writeback
	reuse        uint8  // repeated reads, up to maxFreq; of a warm line, the calls of Sweep that it survives
	list         uint8
}

// Every slot is in one of these lists.
const (
	listFree      = iota
	listProbation // new lines; scans and bulk writes get no further
	listProtected // lines that were read repeatedly
	listPinned
	listWarm        // see disk_warm.go
	listSpeculative // lines that were fetched on a guess, until their first read
	listCount
)

var countsAsHot = [listCount]int64{listProtected: 1, listPinned: 1, listWarm: 1}

func (e *entry) isHot() bool { return countsAsHot[e.list] != 0 }

type list struct{ oldest, newest, n uint32 }

const entryBytes = int(unsafe.Sizeof(entry{}))

// IndexBytes returns the memory, outside the Go heap, that indexes a Disk of the given size.
func IndexBytes(diskBytes int64) int64 { return (slotsIn(diskBytes) + 1) * int64(entryBytes+4+4) }

func (x *index) init(diskBytes int64) (err error) {
	size := IndexBytes(diskBytes)
	x.memory, err = unix.Mmap(-1, 0, int(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return fmt.Errorf("allocate %d bytes for the index: %w", size, err)
	}
	_ = unix.Madvise(x.memory, unix.MADV_HUGEPAGE) // only an optimization
	n := int(slotsIn(diskBytes)) + 1
	x.entries = unsafe.Slice((*entry)(unsafe.Pointer(&x.memory[0])), n)
	words := unsafe.Slice((*uint32)(unsafe.Pointer(&x.memory[n*entryBytes])), 2*n)
	x.buckets, x.ghosts = words[:n], words[n:]
	x.isChanged = make([]bool, n/pageEntries+1)
	return nil
}

// release frees the arrays and leaves an index without slots.
func (x *index) release() {
	if x.memory != nil {
		_ = unix.Munmap(x.memory) // fails only for memory that is not mapped
	}
	*x = index{volumes: x.volumes}
}

// mix is a bijection in which every input bit affects every output bit (SplitMix64's finalizer).
func mix(h uint64) uint64 {
	h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>27) * 0x94d049bb133111eb
	return h ^ h>>31
}

// hash returns a line's position in buckets and ghosts, and its fingerprint.
func (x *index) hash(volume, line uint32) (at, fingerprint uint32) {
	h := mix(uint64(volume)<<32 | uint64(line))
	return uint32(h >> 32 * uint64(len(x.buckets)) >> 32), uint32(h) | 1
}

// find returns the slot of a line, or 0.
func (x *index) find(volume, line uint32) uint32 {
	at, _ := x.hash(volume, line)
	s := x.buckets[at]
	for s != 0 && (x.entries[s].line != line || x.entries[s].volume != volume) {
		s = x.entries[s].chain
	}
	return s
}

// blocksOf returns the blocks of a line that hold data, in its slot or in packs.
func (x *index) blocksOf(v *DiskVolume, line uint64) uint16 {
	packed, _ := x.packed.find(v, line, 1<<packCells-1)
	return packed | x.entries[x.find(v.number, uint32(line))].blocks
}

func (x *index) push(s uint32, to uint8) {
	e, l := &x.entries[s], &x.lists[to]
	e.list, e.older, e.newer = to, l.newest, 0
	if l.newest != 0 {
		x.entries[l.newest].newer = s
	} else {
		l.oldest = s
	}
	l.newest = s
	l.n++
}

// unlink removes s from its list.
func (x *index) unlink(s uint32) {
	e := &x.entries[s]
	l := &x.lists[e.list]
	if e.older != 0 {
		x.entries[e.older].newer = e.newer
	} else {
		l.oldest = e.newer
	}
	if e.newer != 0 {
		x.entries[e.newer].older = e.older
	} else {
		l.newest = e.older
	}
	l.n--
}

// move makes s the newest slot of a list.
func (x *index) move(s uint32, to uint8) {
	x.unlink(s)
	if e := &x.entries[s]; e.list != to {
		x.markChanged(s)
		if e.volume != packVolume {
			v := x.volumes[e.volume]
			v.hot += countsAsHot[to] - countsAsHot[e.list]
			x.shares.moved(v, e.list, to)
		}
	}
	x.push(s, to)
}

func (x *index) markChanged(s uint32) {
	if page := (s - 1) / pageEntries; !x.isChanged[page] {
		x.isChanged[page] = true
		x.changed = append(x.changed, page)
	}
}

// grow adds free slots until there are n.
func (x *index) grow(n uint32) {
	for x.slots < n {
		x.slots++
		x.push(x.slots, listFree)
	}
}

// assign gives the free slot s to a line. The caller then sets its blocks.
func (x *index) assign(s, volume, line uint32, to uint8) {
	x.assertAssignable(s)
	at, _ := x.hash(volume, line)
	e := &x.entries[s]
	e.volume, e.line, e.read, e.reuse = volume, line, 0, 0
	e.chain, x.buckets[at] = x.buckets[at], s
	x.move(s, to)
	if x.loaded {
		x.placed = append(x.placed, x.placeOfSlot(s))
	}
}

// setBlocks records which blocks of an assigned slot hold data. With none, the slot becomes free.
func (x *index) setBlocks(s uint32, blocks uint16) {
	e := &x.entries[s]
	if blocks != e.blocks {
		x.volumes[e.volume].blocks += int64(bits.OnesCount16(blocks) - bits.OnesCount16(e.blocks))
		e.blocks = blocks
		x.markChanged(s)
	}
	if blocks != 0 {
		return
	}
	at, _ := x.hash(e.volume, e.line)
	link := &x.buckets[at]
	for *link != s {
		link = &x.entries[*link].chain
	}
	*link = e.chain
	x.move(s, listFree)
}

// touch records a read. Only a block that is read again counts as reuse, so a scan never does,
// whatever the size and order of its reads. A read without blocks only ends a speculation.
func (x *index) touch(s uint32, blocks uint16) {
	e := &x.entries[s]
	if e.read&blocks != 0 && e.reuse < maxFreq {
		if e.reuse++; e.list == listProbation {
			x.move(s, listProtected)
		}
	}
	if e.list == listWarm && blocks != 0 {
		x.move(s, listProtected)
	}
	x.markRead(s, blocks)
}

// markRead records a read without counting it as reuse. A speculative line is then ranked as if that
// read had fetched it.
func (x *index) markRead(s uint32, blocks uint16) {
	e := &x.entries[s]
	if e.read |= blocks; e.list != listSpeculative {
		return
	}
	x.volumes[e.volume].guessed.Add(1)
	if blocks != 0 && x.wasEvicted(e.volume, e.line) {
		x.move(s, listProtected)
	} else {
		x.move(s, listProbation)
	}
}

// protect treats a line as if it had been read repeatedly.
func (x *index) protect(s uint32) {
	if e := &x.entries[s]; e.list != listPinned {
		e.reuse = maxFreq
		x.move(s, listProtected)
	}
}

// wasEvicted reports whether a line was read and then evicted from probation recently.
func (x *index) wasEvicted(volume, line uint32) bool {
	at, fingerprint := x.hash(volume, line)
	return x.ghosts[at] == fingerprint
}
