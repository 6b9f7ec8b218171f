package journal

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/isergate/isergate/cache/vfs"
)

// Each batch header says where the next one is, so a replay alone would wait for one small read after
// the other. A second goroutine therefore follows the chains of many segments at once, and brings
// their headers into the page cache. It verifies nothing, and the replay does not depend on it.
const (
	prefetchSegments = 32
	// Reading the payload of a small batch is cheaper than another request for the header after it.
	smallBatchBlocks = 4
	// After smallRun small batches in a row, runBlocks are read at a time.
	smallRun, runBlocks = 8, 64
)

// chain is the position of the prefetch in one segment.
type chain struct {
	s          *segment
	generation uint64
	next, end  uint32 // blocks: the next header, and the end of what was asked for
	last       uint32 // blocks of the batch before next
	small      int    // batches in a row
}

// prefetchHeaders starts the prefetch of the generations in [from, to). The caller must call stop.
func (r *recovery) prefetchHeaders(from, to uint64) (stop func()) {
	var waiting []chain
	for g := from; g < to && r.j.byGen[g] != nil; g++ {
		waiting = append(waiting, chain{s: r.j.byGen[g], generation: g, next: 1})
	}
	var stopped atomic.Bool
	var running sync.WaitGroup
	running.Go(func() {
		var active []*chain
		block := make([]byte, BlockSize)
		for len(active)+len(waiting) > 0 && !stopped.Load() {
			for ; len(active) < prefetchSegments && len(waiting) > 0; waiting = waiting[1:] {
				if c := &waiting[0]; c.request(1) {
					active = append(active, c)
				}
			}
			active = slices.DeleteFunc(active, func(c *chain) bool { return !c.step(block) })
		}
	})
	return func() {
		stopped.Store(true)
		running.Wait()
	}
}

// request starts to read n blocks at next, unless the first was asked for already.
func (c *chain) request(n uint32) bool {
	if c.next < c.end {
		return true
	}
	c.end = min(c.next+n, c.s.blocks)
	return vfs.Prefetch(c.s.file, int64(c.next)*BlockSize, int64(c.end-c.next)*BlockSize)
}

// step reads the header at next into block, and requests the following one if there may be one.
func (c *chain) step(block []byte) bool {
	if _, err := c.s.file.ReadAt(block, int64(c.next)*BlockSize); err != nil {
		return false
	}
	headers, err := peekBatch(block, c.s.blocks-c.next)
	if err != nil || le.Uint64(block[32:]) != c.generation {
		return false
	}
	if headers > 1 {
		vfs.Prefetch(c.s.file, int64(c.next+1)*BlockSize, int64(headers-1)*BlockSize)
	}
	blocks := uint64(headers) + uint64(le.Uint32(block[72:]))
	if blocks >= uint64(c.s.blocks-c.next) {
		return false
	}
	expected := c.last // under load, large and small batches alternate
	c.next, c.last = c.next+uint32(blocks), uint32(blocks)
	if c.small++; blocks > smallBatchBlocks {
		c.small = 0
	}
	switch {
	case c.small >= smallRun:
		return c.request(runBlocks)
	case expected <= smallBatchBlocks:
		return c.request(expected + 1)
	}
	return c.request(1)
}
