package tier

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/internal/meter"
)

const minReadAhead = 4 << 20

// A clone's data is in two places on the disk, so only a lookup of each extent tells whether a range
// is cached. After so many steps in a row that were, its read-ahead rests until a read misses.
const cachedStepsToRest = 32

// After so many reads in a row that needed neither the bucket nor a guess, a short run is probably a
// cached file, and what follows it is not wanted.
const cachedReadsToRest = 16

// resumeReadAhead ends a rest at a miss. After a long one, the readers' windows are out of date.
func (t *Tier) resumeReadAhead() {
	steps, reads := t.cachedSteps.Swap(0), t.cachedReads.Swap(0)
	unused := reads > 8*cachedReadsToRest && t.node.disk.Up() // only the disk reports guesses that are read
	if unused || steps >= cachedStepsToRest {
		t.hostMu.Lock()
		defer t.hostMu.Unlock()
		t.ahead = readcache.Readahead{}
	}
}

// nextAheadLocked returns the range that a reader will ask for next, after run bytes in sequence.
func (t *Tier) nextAheadLocked(run int64) (from, n int64) {
	shortAndCached := run < minReadAhead && t.cachedReads.Load() > cachedReadsToRest
	if shortAndCached || t.cachedSteps.Load() >= cachedStepsToRest {
		return 0, 0
	}
	// Fetched data must not be evicted before it is read.
	space := t.node.opt.MemoryBytes / 16
	if t.node.disk.Up() {
		space = max(space, t.node.streams.space.Load())
	}
	// A window smaller than the reader's commands in flight would never get ahead of them.
	window := max(t.credit.window(run), 2*min(t.awaited.Load(), run))
	t.ahead.Max = min(space, window, t.fetcher.window.Load())
	return t.ahead.Extend()
}

// readAhead fetches n bytes at from in the background.
func (t *Tier) readAhead(from, n int64) {
	n = min(n, t.env.Size.Load()-from)
	start, sectors := uint64(from)/work.SectorBytes, uint64(n)/work.SectorBytes
	if n <= 0 || t.disk.Contains(start, sectors) || t.home.Gate.Closed() != nil {
		return
	}
	t.node.spawn(func() {
		t.hostMu.Lock()
		streams := t.ahead.Streams()
		t.hostMu.Unlock()
		t.node.streams.update(t, streams)
		if list, err := t.lookupAhead(start, sectors); err == nil { // the reader will see the error
			if parts := t.uncached(list); len(parts) > 0 {
				t.cachedSteps.Store(0)
				job, known := t.reader.Load().(meter.Job)
				if !known {
					job = meter.Read
				}
				t.spend(t.load(meter.WithJob(t.env.Ctx, job), parts, ahead).bytes)
			} else if t.image() != nil {
				t.cachedSteps.Add(1)
			}
		}
	})
}

// lookupAhead looks up a step of read-ahead. It extends a large step to a whole number of GETs from
// the start of its last object, or every step would end with a short GET.
func (t *Tier) lookupAhead(start, sectors uint64) ([]extent.Extent, error) {
	const get = maxFetchFrames * home.FrameSectors
	list, err := t.LookupClean(start, sectors)
	if err != nil || sectors < get || len(list) == 0 {
		return list, err
	}
	last, end := list[len(list)-1], start+sectors
	more := (get - (uint64(last.Loc.Sector)+last.Sectors)%get) % get
	more = min(more, uint64(t.env.Size.Load())/work.SectorBytes-end)
	if more == 0 || last.Kind != extent.Data || last.End() != end {
		return list, nil
	}
	rest, err := t.LookupClean(end, more)
	return append(list, rest...), err
}

// uncached returns the parts of list that neither index has.
func (t *Tier) uncached(list []extent.Extent) (parts []extent.Extent) {
	t.awaitFill(t.env.Ctx, list...)
	for x := range partsOf(list...) {
		if !t.isIndexed(x) {
			parts = append(parts, x)
		}
	}
	return parts
}

// isIndexed reports whether the pool or the disk lists a part. It does no I/O.
func (t *Tier) isIndexed(x extent.Extent) bool {
	return t.inPool(x) || t.diskFor(&x).Contains(x.Start, x.Sectors)
}

// load starts to bring parts into the cache. Its requests count as meter.Read, unless ctx names a job.
func (t *Tier) load(ctx context.Context, parts []extent.Extent, pri priority) *request {
	buf := wires[0].Get().(*[]byte)
	defer wires[0].Put(buf)
	var wants []want
	for i, x := range parts {
		piece := []readcache.Piece{{Sector: x.Start, Version: t.versionOf(&x), Data: (*buf)[:x.Sectors*work.SectorBytes]}}
		if t.readLocal(ctx, parts[i:i+1], piece, purpose{admits: true, pri: pri}); !piece[0].Found {
			wants = append(wants, want{part: x})
		}
	}
	return t.fetcher.submit(t, meter.ChargeOf(meter.WithDefaultJob(ctx, meter.Read)), wants, pri, pri < bulk)
}

// streamCount divides the disk space for read-ahead among the sequential readers of all volumes.
type streamCount struct {
	space atomic.Int64 // bytes for each

	mu      sync.Mutex // guards volumes
	volumes map[*Tier]volumeStreams
}

type volumeStreams struct {
	n    int
	seen time.Time
}

// update records that t, which has n sequential readers, reads ahead.
func (c *streamCount) update(t *Tier, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.volumes == nil {
		c.volumes = map[*Tier]volumeStreams{}
	}
	c.volumes[t] = volumeStreams{n, time.Now()}
	maps.DeleteFunc(c.volumes, func(_ *Tier, s volumeStreams) bool { return time.Since(s.seen) > readAheadExpiry })
	total := 0
	for _, s := range c.volumes {
		total += s.n
	}
	usage := t.node.disk.Usage()
	c.space.Store((usage.Capacity - usage.Pinned) / readcache.SpeculativeShare / int64(max(total, 1)))
}
