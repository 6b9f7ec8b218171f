package tier

import (
	"cmp"
	"math"
	"time"

	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// The depth aims to let each GET receive depthUnit in unitTime. A small miss gets the same rate.
	depthUnit = 1 << 20
	unitTime  = time.Second
	// minDepth lets one GET use the link while another waits for the store.
	minDepth = 2 * depthUnit
	// From wideDepth on, a link that is the limit is clearly slower for each GET than at minDepth.
	wideDepth = 3 * minDepth
	// narrowGets slow GETs below wideDepth are compared with those above it.
	narrowGets = 16
	// depthAge is how long such a comparison is trusted.
	depthAge = 10 * time.Minute
)

// weight is what a GET counts against the depth. Connections share a link equally, so a longer GET takes
// no more from the others.
func (g *fetch) weight() int64 { return min(int64(g.n)*volumelog.FramePayload, depthUnit) }

// adaptDepthLocked learns from a GET that has succeeded, and still counts as in flight.
func (f *Fetcher) adaptDepthLocked(g *fetch, took time.Duration) {
	f.arrived += g.weight()
	if g.isSmall() && !g.isLarge() {
		return
	}
	units := int64(max(1, g.n*volumelog.FramePayload/depthUnit))
	pace := (took - g.watch.Latency()) * time.Duration(g.weight()/volumelog.FramePayload) / time.Duration(g.n)
	// What has arrived meanwhile tells a single slow connection from a slow link.
	shared := max(g.inFlight, f.inFlight, (f.arrived-g.arrived)/units/2)
	f.depth.observe(time.Now(), g.weight(), shared, pace)
}

// readDepth decides how much of large reads may be in flight. It has no limit until a GET's data arrives
// slowly, and then follows what the link carries in unitTime. It has no clock or lock of its own.
//
// Slow GETs may also mean that the store limits each connection. Fewer are then no faster, so their pace
// is accepted for a while.
type readDepth struct {
	limit int64 // of the sum of weights

	wide, narrow time.Duration // moving averages of the pace of slow GETs above and below wideDepth
	wideAt       time.Time
	narrows      int // GETs since the last comparison

	accepted   time.Duration // replaces unitTime
	acceptedAt time.Time
}

func newReadDepth() readDepth { return readDepth{limit: math.MaxInt64} }

// observe learns from a GET whose weight has arrived in the time pace. shared is the weight of the GETs that
// have shared the link with it, itself included.
func (d *readDepth) observe(now time.Time, weight, shared int64, pace time.Duration) {
	target := unitTime
	if now.Sub(d.acceptedAt) < depthAge {
		target = d.accepted
	}
	load := float64(max(pace, time.Millisecond)) / float64(target)
	fits := int64(float64(shared) / load)
	switch {
	case load <= 1:
		if d.limit < max(fits, 2*shared) { // on a fast link, it doubles with each round trip
			d.limit += int64(float64(weight) * (1 - load))
		}
	case shared >= wideDepth:
		d.limit = max(min(d.limit, fits), minDepth)
		d.wide, d.wideAt, d.narrows = movingAverage(d.wide, pace), now, 0
	case shared > minDepth:
		d.limit = max(min(d.limit, fits), minDepth)
		fallthrough
	case d.limit < wideDepth:
		d.narrow = movingAverage(d.narrow, pace)
		d.narrows++
		if d.narrows == narrowGets {
			d.compare(now)
		}
	}
}

// compare decides whether the least depth is of any use, or finds that out anew.
func (d *readDepth) compare(now time.Time) {
	switch {
	case now.Sub(d.wideAt) > depthAge:
		d.limit, d.wide, d.wideAt = wideDepth, 0, now
	case d.wide > 0 && d.wide < d.narrow*5/4:
		d.limit, d.accepted, d.acceptedAt = wideDepth, min(d.wide, d.narrow)*3/2, now
	}
	d.narrow, d.narrows = 0, 0
}

func movingAverage(average, sample time.Duration) time.Duration {
	average = cmp.Or(average, sample)
	return average + (sample-average)/4
}
