package tier

import (
	"context"
	"math/bits"
	"sync"
	"time"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// A GET ends when it has received nothing for fetchTimeout, or for abandonedTimeout if nobody waits for it.
	fetchTimeout, abandonedTimeout = time.Minute, 10 * time.Second
	// slowFetch is the duration of a GET that indicates a saturated link.
	slowFetch = 2 * time.Second
	// readAheadRate sizes read-ahead: the window lasts one GET at this many bytes per second.
	readAheadRate = 4 << 30

	cautionPeriod = time.Minute // see adaptExtraLocked

	minHedgeDelay = 50 * time.Millisecond
	hedgeCost     = 20 // GETs that pay for one hedge
	hedgeBurst    = 4
)

// sizeClasses is the number of classes of GETs: class i has up to 1<<i frames.
const sizeClasses = 7

func sizeClass(frames int) int { return bits.Len(uint(frames - 1)) }

// wireBytes returns the payload capacity of the buffer for a GET.
func wireBytes(frames int) int64 { return volumelog.FramePayload << sizeClass(frames) }

// wires are the buffers for GETs, by size class.
var wires = func() *[sizeClasses]sync.Pool {
	var pools [sizeClasses]sync.Pool
	for i := range pools {
		pools[i].New = func() any { b := make([]byte, volumelog.MaxFrameBytes<<i); return &b }
	}
	return &pools
}()

// fetchTiming is what a fetcher has learned about its bucket.
type fetchTiming struct {
	latency time.Duration              // moving average of all GETs
	bySize  [sizeClasses]time.Duration // likewise for each class
	limit   int64                      // bytes of background fetches in flight
	extra   float64                    // fetches that may run beyond the limit
	setback time.Time                  // when extra was last halved
	credit  int                        // for hedges
	link    linkSpeed
}

// adaptLocked learns from a GET. Read-ahead grows with latency, unless the link is saturated: more
// of it would then only delay demand reads.
func (f *Fetcher) adaptLocked(g *fetch, took time.Duration, err error) {
	t := &f.timing
	f.adaptExtraLocked(g, took, err)
	if took > slowFetch {
		t.limit = max(t.limit/2, minReadAhead/2)
	} else if err == nil && g.pri != demand {
		t.limit = min(t.limit+wireBytes(g.n), f.memory)
	}
	if err == nil {
		if g.pri == demand { // background fetches fill any link
			t.link.observe(time.Now(), g.n, took)
		}
		t.credit = min(t.credit+1, hedgeBurst*hedgeCost)
		for _, average := range []*time.Duration{&t.latency, &t.bySize[sizeClass(g.n)]} {
			if *average == 0 {
				*average = took
			}
			*average += (took - *average) / 8
		}
	}
	// Half of a small window is refilled at a time, and that should fill a GET.
	window := min(max(int64(t.latency.Seconds()*readAheadRate), 2*wireBytes(maxFetchFrames)), 2*t.limit)
	f.window.Store(max(minReadAhead, window-window%minReadAhead))
}

// adaptExtraLocked allows more small fetches beyond the bucket's limit while demand fetches queue and the
// store answers promptly: the total grows by half with each round trip. A slow or failed GET halves them,
// and for a while they then grow by one with each round trip.
func (f *Fetcher) adaptExtraLocked(g *fetch, took time.Duration, err error) {
	t := &f.timing
	switch failed := g.state != fetchEnded && work.Unreachable(err); {
	case failed || took > slowFetch:
		t.extra, t.setback = t.extra/2, time.Now()
	case err == nil && g.pri == demand && f.waiting[0] > 0 && took < slowFetch/4:
		step := 0.5
		if time.Since(t.setback) < cautionPeriod {
			step = 1 / (float64(f.requests) + t.extra)
		}
		t.extra = min(t.extra+step, float64(f.mostExtra))
	}
}

// response is the result of one GET.
type response struct {
	pool   *sync.Pool
	buf    *[]byte
	frames *volumelog.Frames
	err    error
}

func (r response) release() { r.pool.Put(r.buf) }

func (g *fetch) get(ctx context.Context) response {
	t, loc, r := g.t, g.run.first, response{pool: &wires[sizeClass(g.n)]}
	r.buf = r.pool.Get().(*[]byte)
	r.frames, r.err = t.home.FetchFrames(ctx, loc, g.n, *r.buf)
	if r.err == nil {
		t.home.Gate.Reached()
	}
	return r
}

// getHedged sends the GET of a fetch. If that takes three times as long as usual and there is
// credit, it sends a second one. The first to succeed cancels the other.
func (f *Fetcher) getHedged(ctx context.Context, g *fetch) response {
	f.mu.Lock()
	usual := f.timing.bySize[sizeClass(g.n)]
	f.mu.Unlock()
	if usual == 0 {
		return g.get(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	hedge := make(chan response, 1)
	timer := time.AfterFunc(max(3*usual, minHedgeDelay), func() {
		defer close(hedge)
		if !f.payForHedge() {
			return
		}
		if r := g.get(ctx); r.err == nil {
			hedge <- r
			cancel()
		} else {
			r.release()
		}
	})
	first := g.get(ctx)
	if timer.Stop() {
		return first
	}
	if first.err == nil {
		cancel()
	}
	if second, ok := <-hedge; ok {
		first.release()
		return second
	}
	return first
}

func (f *Fetcher) payForHedge() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.timing.credit < hedgeCost {
		return false
	}
	f.timing.credit -= hedgeCost
	return true
}

// hungAfter is the silence after which a GET counts as hung, even if others are receiving data.
const hungAfter = 10 * time.Second

// Advancing reports whether downloads from the volume's bucket have moved data in the last while, and
// none of the volume's own has hung. The volumes take turns, so each one's wait will then end.
func (t *Tier) Advancing(while time.Duration) bool {
	f := t.fetcher
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, g := range f.byFrame {
		if g.t == t && g.pri == demand && g.state == fetchRunning && g.watch.Silence() >= hungAfter {
			return false
		}
	}
	return f.activity.Within(while)
}
