package pool

import (
	"context"
	"math/bits"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/aio"
	"github.com/isergate/isergate/cache/vfs"
)

// A hit in the page cache is the cheapest read, and a miss there the most expensive. A direct read lies
// halfway between them. So while the page cache is too small, hosts read those segments directly that it
// mostly misses (N10).

const (
	// A segment's score rises with each hit up to maxScore, and falls with each miss down to minScore.
	maxScore, minScore = 32, -16
	// watchedBlocks of a segment, evenly spaced, give the score.
	watchedBlocks = 4096
	// maxDirect is the most that is read directly before the page cache is tried again, in sizes of the segment.
	maxDirect = 8
)

// pressure tells whether the page cache loses the blocks that hosts have read. It rises with each watched
// block that was lost, and falls by one with each read. Races only lose counts.
type pressure struct{ level, misses atomic.Int32 }

const (
	pressurePerLoss, highPressure, maxPressure = 256, 16 * 256, 64 * 256
	// Hosts may never read a lost block again, so one of so many misses also tests an earlier block.
	probeEvery, pressurePerProbe = 128, 8 * pressurePerLoss
)

func (p *pressure) add(n int32) {
	if level := p.level.Load(); level > 0 || n > 0 {
		p.level.Store(min(level+n, maxPressure))
	}
}

// route chooses how hosts read one segment. It counts time in their blocks. Races only lose counts.
type route struct {
	now, directUntil atomic.Int64
	period           atomic.Int64  // the length of the last direct one
	next             atomic.Uint32 // the end of the last direct read
	score            atomic.Int32
	loaded           atomic.Pointer[[watchedBlocks / 32]atomic.Uint32] // the page cache has had these
}

// isDirect counts a read, and reports whether it should bypass the page cache. A sequential one does not,
// because the kernel reads ahead for it.
func (r *route) isDirect(first, end uint32) bool {
	return r.now.Add(int64(end-first)) <= r.directUntil.Load() && first-r.next.Swap(end) > gapBlocks
}

// learn scores a read through the page cache, in a segment of so many blocks. It reports whether a direct
// period is due. The first miss of a block is free without pressure, so data that fits is loaded at full speed.
// It is always free while the journal has the segment, because few segments are that new (see loadIfPaid).
func (r *route) learn(first, end uint32, missed, journaled bool, blocks int64, p *pressure) bool {
	stride := strideOf(blocks)
	watched := (first + stride - 1) / stride
	if watched*stride >= end || watched >= watchedBlocks || r.now.Load() <= r.directUntil.Load() {
		return false
	}
	loaded := r.loaded.Load()
	if loaded == nil {
		loaded = new([watchedBlocks / 32]atomic.Uint32)
		r.loaded.Store(loaded)
	}
	word, bit := &loaded[watched/32], uint32(1)<<(watched%32)
	known := word.Load()&bit != 0
	if !known {
		word.Or(bit)
	} else if missed {
		p.add(pressurePerLoss)
	}
	if !missed && r.score.Load() < maxScore {
		r.score.Add(1)
	}
	return missed && (known || !journaled && p.level.Load() >= highPressure) && r.score.Add(-1) <= minScore
}

func strideOf(blocks int64) uint32 { return uint32((blocks + watchedBlocks - 1) / watchedBlocks) }

// earlier returns a watched block that the page cache has had, searching from an arbitrary place on.
func (r *route) earlier(from uint32, blocks int64) (block uint32, ok bool) {
	loaded := r.loaded.Load()
	for i := 0; loaded != nil && i < len(loaded); i++ {
		at := (from + uint32(i)) % uint32(len(loaded))
		if word := loaded[at].Load(); word != 0 {
			return (at*32 + uint32(bits.TrailingZeros32(word))) * strideOf(blocks), true
		}
	}
	return 0, false
}

// probe reads an earlier block of a segment again, and raises the pressure if that has to wait.
func (ix *Index) probe(ctx context.Context, r *reading, s *segment, from uint32) {
	block, ok := s.route.earlier(from, ix.opt.SegmentBytes/blockBytes)
	if !ok {
		return
	}
	r.waits = waitWatcher{Context: ctx}
	if len(r.window) == 0 {
		r.window = vfs.AlignedBytes(blockBytes)
	}
	if ix.readBlocks(&r.waits, s.id, block, r.window[:blockBytes], false) == nil && r.waits.waited {
		ix.pressure.add(pressurePerProbe)
	}
}

// goDirect begins a direct period. It lasts twice as long as the last one if that has ended recently.
func (r *route) goDirect(blocks int64) {
	now, period := r.now.Load(), blocks/2
	if now < r.directUntil.Load()+2*blocks {
		period = min(max(period, 2*r.period.Load()), maxDirect*blocks)
	}
	r.period.Store(period)
	r.directUntil.Store(now + period)
	r.score.Store(0)
	r.loaded.Store(nil)
}

// readForHost reads sorted wants by the route of their first segment. If they need over two reads, they
// use the page cache, which loads them in parallel.
func (ix *Index) readForHost(ctx context.Context, id uuid.UUID, r *reading) {
	ix.mu.RLock()
	s := ix.segments[r.wants[0].at.Loc.Ref]
	journaled := s != nil && s.file == nil
	ix.mu.RUnlock()
	n, first, end := nextSpan(len(r.wants), func(i int) *extent.Extent { return &r.wants[i].at })
	if rest := r.wants[n:]; len(rest) > 0 {
		more, _, _ := nextSpan(len(rest), func(i int) *extent.Extent { return &rest[i].at })
		n += more
	}
	whole := s != nil && n == len(r.wants)
	if ix.pressure.add(-1); whole && s.route.isDirect(first, end) {
		ix.readWants(ctx, id, r, true)
		return
	}
	r.waits = waitWatcher{Context: ctx}
	ix.readWants(&r.waits, id, r, false)
	blocks, missed := ix.opt.SegmentBytes/blockBytes, r.waits.waited
	if whole && missed && !journaled && ix.pressure.misses.Add(1)%probeEvery == 0 && ix.pressure.level.Load() < highPressure {
		ix.probe(ctx, r, s, first)
	}
	if whole && s.route.learn(first, end, missed, journaled, blocks, &ix.pressure) && ix.batches.open(ix) {
		s.route.goDirect(blocks)
	} else if s != nil {
		ix.loadIfPaid(s)
	}
	r.waits.Context = nil
}

// waitWatcher notes that a read has called vfs.WillWait.
type waitWatcher struct {
	context.Context
	waited bool
}

func (w *waitWatcher) Done() <-chan struct{} {
	w.waited = true
	return w.Context.Done()
}

// batches makes the pool's direct reads. They block a thread each until a segment needs the queue.
type batches struct {
	once  sync.Once
	queue atomic.Pointer[aio.Queue]
}

// open reports whether reads can be batched.
func (b *batches) open(ix *Index) bool {
	b.once.Do(func() {
		if !ix.opt.Journal.Direct() || !aio.Suits(ix.opt.Dir) {
			return
		}
		q, err := aio.Open()
		if err != nil {
			ix.opt.Logger.Warn("reads of the cache's disk take more CPU without asynchronous I/O; check fs.aio-max-nr", "err", err)
		}
		b.queue.Store(q)
	})
	return b.queue.Load() != nil
}

func (b *batches) close() {
	b.once.Do(func() {})
	b.queue.Swap(nil).Close()
}
