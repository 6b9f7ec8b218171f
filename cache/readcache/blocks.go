package readcache

import (
	"sync/atomic"
	"time"
)

// Hot blocks live in frames that the Cache takes from its chunks. Each frame has 16 cells of 4 KiB.
// This file finds and replaces blocks; loan.go lends them, and blocks_admit.go decides which to keep.

const (
	cellsPerFrame = ChunkSize / blockBytes
	addressBits   = 34       // of a block in a volume of 64 TiB
	claimed       = -1 << 30 // added to the pins of a cell while it changes

	// maxChain ends a search that concurrent changes keep moving from one chain to another.
	maxChain = 32
	// maxSweep bounds the cells that one admission examines.
	maxSweep = 4 * cellsPerFrame
	// chunksKeepFor is how long blocks take no more than half of the memory after a chunk was fetched twice.
	chunksKeepFor = time.Minute
)

// blockCell describes 4 KiB of the memory. It gets a key, a version and content only while it is claimed.
type blockCell struct {
	key     atomic.Uint64 // DiskVolume.blockKey; 0 if the cell is empty
	version uint64
	next    atomic.Uint32 // in the hash chain
	pins    atomic.Int32
	reuse   atomic.Uint32 // sweeps that it survives without a read
	round   atomic.Uint32 // of the last Loan.Touch
}

// blockIndex finds hot blocks. Searches take no lock, and may miss a block while its chain changes.
// Changes need Cache.mu. Cell n is at offset (n-1)*blockBytes of the memory, so 0 is no cell.
type blockIndex struct {
	cells   []blockCell
	buckets []atomic.Uint32
	history readHistory
	spaces  atomic.Uint64 // given to volumes so far
	lent    atomic.Int64  // bytes in loans, plus one for each other use of a cell, plus closedLoans

	replacing atomic.Bool // the last admission has evicted a block
	admitAll  bool        // see LimitBlocks

	// Guarded by Cache.mu.
	frames     []int32 // slots
	maxFrames  int
	hand       int // the next cell to examine, counted through frames
	unused     int // cells from hand on that a new frame has brought
	chunksKeep time.Time
}

func (x *blockIndex) init(frames int) {
	n := frames * cellsPerFrame
	x.cells, x.buckets, x.maxFrames = make([]blockCell, n+1), make([]atomic.Uint32, 2*n), frames-frames/8
	x.history.init(n)
}

// newSpace returns the high bits for the keys of a volume. They recur after a billion calls, which is
// harmless, because a block must also have the requested version.
func (x *blockIndex) newSpace() uint64 {
	return (x.spaces.Add(1)%(1<<(64-addressBits)-1) + 1) << addressBits
}

func (v *DiskVolume) blockKey(sector uint64) uint64 { return v.space.Load() | sector/blockSectors }

// bucket keeps the buckets of a line's blocks in one line of the CPU's cache.
func (x *blockIndex) bucket(key uint64) *atomic.Uint32 {
	hash := mix(key / cellsPerFrame)
	group := hash >> 32 * uint64(len(x.buckets)/cellsPerFrame) >> 32
	return &x.buckets[group*cellsPerFrame+(key+hash)%cellsPerFrame]
}

// find returns the cell that had key a moment ago, or 0.
func (x *blockIndex) find(key uint64) uint32 {
	n := x.bucket(key).Load()
	for range maxChain {
		if n == 0 || x.cells[n].key.Load() == key {
			return n
		}
		n = x.cells[n].next.Load()
	}
	return 0
}

// pin keeps the cell from changing, if it has that version of a block.
func (e *blockCell) pin(key, version uint64) bool {
	if e.pins.Add(1) > 0 && e.key.Load() == key && e.version == version {
		return true
	}
	e.pins.Add(-1)
	return false
}

// claim reserves a cell that has no readers for a change.
func (e *blockCell) claim() bool { return e.pins.CompareAndSwap(0, claimed) }

func (e *blockCell) unclaim() { e.pins.Add(-claimed) }

func (c *Cache) cellBytes(n uint32) []byte { return c.memory[int(n-1)*blockBytes:][:blockBytes] }

// forgetLocked hides a cell from searches. Readers that have pinned it keep its content.
func (x *blockIndex) forgetLocked(n uint32) {
	e := &x.cells[n]
	if old := e.key.Swap(0); old != 0 {
		link := x.bucket(old)
		for link.Load() != n {
			link = &x.cells[link.Load()].next
		}
		link.Store(e.next.Load())
	}
	e.reuse.Store(0)
}

// assignLocked gives a claimed cell to another block.
func (x *blockIndex) assignLocked(n uint32, key, version uint64) {
	x.forgetLocked(n)
	e := &x.cells[n]
	e.version = version
	e.key.Store(key)
	e.round.Store(0)
	first := x.bucket(key)
	e.next.Store(first.Load())
	first.Store(n)
}

// claimCellLocked returns a claimed cell for a new block, or 0 if those at the hand are all in use.
// The hand moves in the order of the memory, so the blocks of one read tend to be adjacent.
func (c *Cache) claimCellLocked() uint32 {
	x := &c.blocks
	if x.unused == 0 {
		c.growBlocksLocked()
	}
	for range min(maxSweep, len(x.frames)*cellsPerFrame) {
		at := x.hand % (len(x.frames) * cellsPerFrame)
		x.hand, x.unused = at+1, max(x.unused-1, 0)
		n := firstCell(x.frames[at/cellsPerFrame]) + uint32(at%cellsPerFrame)
		e := &x.cells[n]
		if reuse := e.reuse.Load(); reuse > 0 {
			e.reuse.Store(reuse - 1)
		} else if e.claim() {
			x.replacing.Store(e.key.Load() != 0)
			return n
		}
	}
	return 0
}

func firstCell(slot int32) uint32 { return uint32(slot)*cellsPerFrame + 1 }

// growBlocksLocked takes a frame from the chunks, if they can spare one.
func (c *Cache) growBlocksLocked() {
	x := &c.blocks
	contested := len(x.frames) >= len(c.frames)/2 && time.Now().Before(x.chunksKeep)
	if len(x.frames) >= x.maxFrames || contested {
		return
	}
	if f := c.takeLocked(); f != nil {
		x.hand, x.unused = len(x.frames)*cellsPerFrame, cellsPerFrame
		x.frames = append(x.frames, f.slot)
	}
}

// yieldToChunksLocked returns a frame to the chunks, because one of them had to be fetched twice. A
// chunk saves a download, whereas a block only saves a read of the disk. While the disk works, blocks
// keep half of the memory.
func (c *Cache) yieldToChunksLocked() {
	x := &c.blocks
	x.chunksKeep = time.Now().Add(chunksKeepFor)
	keep := 0
	if d := c.disk.Load(); d != nil && d.Up() {
		keep = len(c.frames) / 2
	}
	for tries := 0; tries < 4 && len(x.frames) > keep; tries++ {
		i := x.hand / cellsPerFrame % len(x.frames)
		x.hand, x.unused = (i+1)*cellsPerFrame, 0
		if c.returnFrameLocked(i) {
			return
		}
	}
}

// returnFrameLocked empties the ith frame of the blocks. It frees the frame unless a cell has readers.
func (c *Cache) returnFrameLocked(i int) (freed bool) {
	x := &c.blocks
	slot := x.frames[i]
	for n := firstCell(slot); n < firstCell(slot+1); n++ {
		if !x.cells[n].claim() {
			return false
		}
		x.forgetLocked(n)
		x.cells[n].unclaim()
	}
	last := len(x.frames) - 1
	x.frames[i], x.frames = x.frames[last], x.frames[:last]
	c.freeLocked(&c.frames[slot])
	return true
}

// LimitBlocks lowers the memory for hot blocks and admits them at their first read, so that a test
// evicts them constantly. Call it before the first read.
func (c *Cache) LimitBlocks(bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.blocks.maxFrames, c.blocks.admitAll = int(min(int64(c.blocks.maxFrames), bytes/ChunkSize)), true
}
