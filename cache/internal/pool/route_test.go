package pool

import (
	"context"
	"math/rand/v2"
	"testing"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/aio"
	"github.com/isergate/isergate/cache/vfs"
)

const routedSegments, routedBlocks = 32, 1 << 20 / blockBytes

// pagedJournal stands in for a journal behind a page cache that evicts its oldest block.
type pagedJournal struct {
	fakeJournal
	pages                map[[2]uint64]bool
	order                [][2]uint64
	capacity             int
	hits, misses, direct int
}

func (*pagedJournal) Prefetch(uint64, uint32, uint32) {}

func (j *pagedJournal) ReadFor(ctx context.Context, generation uint64, block uint32, p []byte, direct bool) error {
	if page := [2]uint64{generation, uint64(block)}; j.pages[page] {
		j.hits++
	} else {
		vfs.WillWait(ctx)
		j.misses, j.pages[page], j.order = j.misses+1, true, append(j.order, page)
	}
	if len(j.order) > j.capacity {
		delete(j.pages, j.order[0])
		j.order = j.order[1:]
	}
	return j.fakeJournal.ReadFor(ctx, generation, block, p, direct)
}

func (j *pagedJournal) ReadQueued(ctx context.Context, q *aio.Queue, generation uint64, block uint32, p []byte) error {
	j.direct++
	return j.fakeJournal.ReadQueued(ctx, q, generation, block, p)
}

type routeRig struct {
	*pagedJournal
	t   *testing.T
	ix  *Index
	rng *rand.Rand
}

func blockAt(n uint64) extent.Extent {
	return extent.Extent{Kind: extent.Data, Start: n * 8, Sectors: 8, LSN: n + 1, Loc: extent.Location{Ref: n/routedBlocks + 1, Sector: uint32(n % routedBlocks * 8)}}
}

// newRouteRig has a page cache of so many segments. Without a queue, it is on another file system.
func newRouteRig(t *testing.T, cached int, q *aio.Queue) *routeRig {
	j := &pagedJournal{pages: map[[2]uint64]bool{}, capacity: cached * routedBlocks}
	o := options(nil, nil)
	o.Journal, o.MemoryBytes = j, 16<<20
	ix := newIndex(o)
	ix.batches.once.Do(func() { ix.batches.queue.Store(q) })
	for n := range uint64(routedSegments * routedBlocks) {
		ix.Add(testVolume, blockAt(n), 7)
	}
	for _, s := range ix.segments {
		s.file = new(file) // routed like a segment that has left the journal
	}
	return &routeRig{j, t, ix, rand.New(rand.NewPCG(1, 1))}
}

// read makes so many reads for each block of the first segments, and returns the shares of its hits and direct reads.
func (r *routeRig) read(segments uint64, times int) (hit, direct float64) {
	r.hits, r.misses, r.direct = 0, 0, 0
	total := times * int(segments) * routedBlocks
	for range total {
		if hits(r.t, r.ix, 7, blockAt(r.rng.Uint64N(segments*routedBlocks))) != 1 {
			r.t.Fatal("a block is missing")
		}
	}
	return float64(r.hits) / float64(total), float64(r.direct) / float64(total)
}

func TestDataThatFitsThePageCacheIsReadThere(t *testing.T) {
	r := newRouteRig(t, 8, new(aio.Queue))
	if _, direct := r.read(8, 8); direct != 0 {
		t.Errorf("%.2f of the reads are direct while the page cache fills", direct)
	}
	clear(r.pages) // another program has needed the memory
	r.order = nil
	r.read(8, 8)
	if hit, direct := r.read(8, 1); hit < 0.95 || direct != 0 {
		t.Errorf("after an eviction, %.2f of the reads hit and %.2f are direct", hit, direct)
	}
}

func TestDataThatExceedsThePageCacheIsReadDirectly(t *testing.T) {
	r := newRouteRig(t, 2, new(aio.Queue))
	r.read(routedSegments, 4)
	if hit, direct := r.read(routedSegments, 4); hit+direct < 0.8 {
		t.Errorf("%.2f of the reads hit, and %.2f are direct", hit, direct)
	}
	r.direct = 0
	for n := range uint64(routedSegments * routedBlocks) {
		hits(t, r.ix, 7, blockAt(n))
	}
	if r.direct > routedSegments {
		t.Errorf("%d reads of a scan were direct", r.direct)
	}
	r.read(2, maxPressure/(2*routedBlocks)+maxDirect+8) // the load changes; the pressure falls, a period ends, and the data loads
	if hit, direct := r.read(2, 1); hit < 0.95 || direct != 0 {
		t.Errorf("of data that fits, %.2f of the reads hit and %.2f are direct", hit, direct)
	}
}

func TestDataThatIsReadOnceIsReadDirectly(t *testing.T) {
	r := newRouteRig(t, 2, new(aio.Queue))
	for _, n := range r.rng.Perm(routedSegments * routedBlocks) {
		hits(t, r.ix, 7, blockAt(uint64(n)))
	}
	if r.direct < routedSegments*routedBlocks/3 {
		t.Errorf("%d of %d reads were direct", r.direct, r.reads)
	}
}

func TestFirstReadsOfNewDataIgnoreThePressure(t *testing.T) {
	r := newRouteRig(t, 2, new(aio.Queue))
	r.read(routedSegments-1, 2)
	if level := r.ix.pressure.level.Load(); level < highPressure {
		t.Fatalf("the pressure is only %d", level)
	}
	r.ix.segments[routedSegments].file, r.direct = nil, 0
	for _, n := range r.rng.Perm(routedBlocks) {
		hits(t, r.ix, 7, blockAt(uint64((routedSegments-1)*routedBlocks+n)))
	}
	if r.direct != 0 {
		t.Errorf("%d first reads of a segment in the journal were direct", r.direct)
	}
}

func TestOtherFileSystemsKeepThePageCache(t *testing.T) {
	r := newRouteRig(t, 2, nil)
	if r.read(routedSegments, 2); r.hits+r.misses != r.reads {
		t.Errorf("%d of %d reads used the page cache", r.hits+r.misses, r.reads)
	}
	if aio.Suits("/proc") {
		t.Error("procfs suits direct reads")
	}
}
