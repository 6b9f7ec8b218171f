package pool

import (
	"sync/atomic"
	"time"
)

// A direct write is cheaper than a buffered one, but its first read waits for the device. Hosts' reads
// therefore pay for writes through the page cache.
const (
	// bufferedPerRead is what can be buffered for the processor time of one read from the device.
	bufferedPerRead = 32 << 10
	// Credit is limited to maxBufferedSegments, and lapses after creditLife without a read.
	maxBufferedSegments = 16
	creditLife          = 10 * time.Second
	// loadStep is what one read loads of a segment. The kernel may ignore the rest of a larger request.
	loadStep = 128 << 10
)

type buffering struct {
	reads    atomic.Int64 // since the last decision
	lastRead atomic.Int64 // Unix nanoseconds, of about the last one
	on       atomic.Bool  // the last decision
	credit   int64        // bytes; only Buffered uses it
}

func (b *buffering) countRead() {
	if b.reads.Add(1)%16 == 1 {
		b.lastRead.Store(time.Now().UnixNano())
	}
}

// loadIfPaid counts a host's read of a segment. Once such reads would have paid for buffering it, each
// further one loads a step of it into the page cache. That happens once, and only while the journal has
// the segment, so that data which exceeds the memory is not read over and over.
func (ix *Index) loadIfPaid(id uint64) {
	ix.mu.RLock()
	s := ix.segments[id]
	ix.mu.RUnlock()
	size := ix.opt.SegmentBytes
	paid, steps := size/bufferedPerRead, size/loadStep
	if s == nil || s.reads.Load() >= paid+steps {
		return
	}
	step := s.reads.Add(1) - 1 - paid
	if step < 0 || step >= steps {
		return
	}
	if head, _ := ix.opt.Journal.Head(); id != head { // cached pages would slow its direct writes
		ix.opt.Journal.Prefetch(id, uint32(step*loadStep/blockBytes), loadStep/blockBytes)
	}
}

// Buffered implements journal.Pool. Compaction follows its decision.
func (ix *Index) Buffered() bool {
	b, size := &ix.buffering, ix.opt.SegmentBytes
	b.credit = min(b.credit+b.reads.Swap(0)*bufferedPerRead, maxBufferedSegments*size)
	if time.Since(time.Unix(0, b.lastRead.Load())) > creditLife {
		b.credit = 0
	}
	on := b.credit >= size
	if b.on.Store(on); on {
		b.credit -= size
	}
	return on
}
