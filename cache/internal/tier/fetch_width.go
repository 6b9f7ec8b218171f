package tier

import (
	"time"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// widthAge is how long a width and a baseline are trusted, because routes and their load change.
	widthAge = time.Minute
	// refusalDecay is the time in which the limit that failed GETs have set rises by one.
	refusalDecay = 10 * time.Second
	// storeSpread is how much a round's fastest GET may lag behind the fastest of all on an idle link.
	storeSpread = 10 * time.Millisecond
)

// loadWidth decides how many small fetches of working sets and prefetches run beyond the bucket's limit.
// Scattered lines need one GET each, so within that limit they would leave a fast link idle.
//
// A queue on the link delays every GET, whereas a store's own jitter delays only some. So the fastest
// GET of each round is compared with the fastest of all, and the width settles where it is a little slower.
type loadWidth struct {
	extra           float64 // fetches that may run beyond the limit
	running, frames int     // of those that do
	testedAt        time.Time

	baseline   time.Duration // of a GET on the idle link
	baselineAt time.Time
	fastest    time.Duration // of this round
	answers    int           // in this round
	failures   int           // likewise

	refusedExtra float64 // the limit that the last overload has set
	refusedAt    time.Time
}

func (g *fetch) isSmall() bool { return g.n*volumelog.MaxFrameBytes <= fair.SmallReadBytes }

// widens reports whether loadWidth applies to a fetch.
func (g *fetch) widens() bool { return g.pri >= listed && g.isSmall() }

// backgroundShare is the part of a resource that background fetches may take. The rest is for hosts.
func backgroundShare(n int) int { return n * 3 / 4 }

// mayWidenLocked reports whether a background fetch may run beyond the bucket's limit.
func (f *Fetcher) mayWidenLocked(g *fetch) bool {
	w := &f.width
	hasRequest := w.running < int(w.extra) && w.running+f.extra < backgroundShare(f.mostExtra)
	hasBytes := (w.frames+g.n)*volumelog.MaxFrameBytes <= backgroundShare(fair.ExtraReadBytes)
	return g.widens() && hasRequest && hasBytes && time.Since(w.testedAt) <= widthAge
}

// adaptWidthLocked learns from a GET that no longer counts as in flight.
func (f *Fetcher) adaptWidthLocked(g *fetch, took time.Duration, err error) {
	w, inFlight := &f.width, f.gets[0]+f.gets[1]
	usual := float64(backgroundShare(f.requests))
	failed := g.state != fetchEnded && work.Unreachable(err)
	if failed {
		w.refuse(usual, inFlight)
	}
	if err != nil || !g.isSmall() {
		return
	}
	// A baseline that is taken during a load includes the queue, so it is renewed only between loads.
	resumes := g.widens() && time.Since(w.testedAt) > widthAge
	renews := (resumes || inFlight == 0) && time.Since(w.baselineAt) > widthAge
	if resumes || renews {
		w.extra, w.answers, w.failures, w.testedAt = 0, 0, 0, time.Now()
	}
	if renews || took < w.baseline || w.baselineAt.IsZero() {
		w.baseline, w.baselineAt = took, time.Now()
	}
	width := usual + w.extra
	if !g.widens() || float64(inFlight) < width/2 { // such a GET does not test the width
		return
	}
	// The first half of a round does not count, because a step of a load begins on an empty link.
	if float64(w.answers) <= width/2 || took < w.fastest {
		w.fastest = took
	}
	w.answers++
	if float64(w.answers) < width {
		return
	}
	w.answers, w.failures, w.testedAt = 0, 0, time.Now()
	// A round shows the effect of the width before it, so a whole step would overshoot.
	target := w.baseline + max(w.baseline/4, min(w.baseline, storeSpread))
	width *= (1 + float64(target+1)/float64(w.fastest+1)) / 2
	w.extra = max(0, min(width-usual, w.ceiling(), float64(backgroundShare(f.mostExtra))))
}

// refuse counts a failed GET. Any store fails now and then, but several in one round mean overload.
func (w *loadWidth) refuse(usual float64, inFlight int) {
	if w.running == 0 || time.Since(w.refusedAt) < time.Second { // the latter were sent at the former width
		return
	}
	w.failures++
	if w.failures >= maxFetchFailures {
		w.failures = 0
		w.extra = max(0, min(usual+w.extra, float64(inFlight))*3/4-usual)
		w.refusedExtra, w.refusedAt = w.extra, time.Now()
	}
}

// ceiling has no effect before the first overload.
func (w *loadWidth) ceiling() float64 {
	return w.refusedExtra + float64(time.Since(w.refusedAt)/refusalDecay)
}
