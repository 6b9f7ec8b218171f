package pool

// The journal writes around the page cache, so a first read waits for the device. Dense reads of a
// segment therefore load the rest of it.
const (
	// loadedPerRead is what can be loaded for the processor time of one small read from the device.
	loadedPerRead = 32 << 10
	// loadStep is what one read loads of a segment. The kernel may ignore the rest of a larger request.
	loadStep = 128 << 10
)

// loadIfPaid counts a host's read of a segment. Once such reads would have paid for loading it, each
// further one loads a step of it into the page cache. That happens once, and only while the journal has
// the segment, so that data which exceeds the memory is not read over and over.
func (ix *Index) loadIfPaid(s *segment) {
	id, size := s.id, ix.opt.SegmentBytes
	paid, steps := size/loadedPerRead, size/loadStep
	if s.reads.Load() >= paid+steps {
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
