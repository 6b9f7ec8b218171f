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
