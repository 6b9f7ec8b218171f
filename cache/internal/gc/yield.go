package gc

import (
	"math"
	"time"
)

// A busy writer soon overwrites much of what compaction would copy. Cycles therefore leave more
// garbage while it lasts, so that their victims are emptier.

const (
	// spaceYielded is the most that a busy writer adds to the space targets.
	spaceYielded = 0.8
	// yieldFor bounds the additional garbage by the writes of so long.
	yieldFor = time.Hour
	// A writer is busy if it fills an object every busyObjectTime, on average over rateWindow.
	busyObjectTime = 4 * time.Second
	rateWindow     = 10 * time.Second

	// usualGarbage is the part of the live bytes that is garbage without yielding: that of the space
	// target, and of two cycles. usualUploads is how many bytes are then uploaded per written byte.
	usualGarbage = spaceLimit - 1 + 2.0/busyFraction
	usualUploads = 1.8
	// throttledFor is how long collection does not yield after a write has had to wait for it.
	throttledFor = 10 * time.Minute
)

// writeRate is a moving average of a volume's uploaded changes.
type writeRate struct {
	perSecond float64 // bytes, as of last
	last      time.Time
}

func (r *writeRate) add(now time.Time, bytes int64) {
	r.perSecond, r.last = r.at(now)+float64(bytes)/rateWindow.Seconds(), now
}

func (r *writeRate) at(now time.Time) float64 {
	return r.perSecond * math.Exp(-now.Sub(r.last).Seconds()/rateWindow.Seconds())
}

// yieldedSpace returns what to add to the space targets. It is 0 unless the volume's writer is busy.
func (y *cycle) yieldedSpace(now time.Time) float64 {
	c, rate := y.c, y.writes.at(now)
	automatic := y.kind != cycleFull && y.kind != cycleRescue
	busy := now.Sub(y.changed) < c.opt.Idle && rate*busyObjectTime.Seconds() >= float64(c.env.MaxObjectBytes)
	if !automatic || !busy || c.wasFull(shortOfSpace) {
		return 0
	}
	live := float64(max(y.live, 1))
	return min(spaceYielded, min(rate*yieldFor.Seconds(), c.throttle.headroom(now, live, rate))/live)
}

// headroom estimates how many more bytes of garbage would not slow a writer of the given rate.
func (t *throttle) headroom(now time.Time, live, rate float64) float64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.limit == 0 || !t.countsDead: // there is no limit, or it grows with the slack
		return math.Inf(1)
	case now.Sub(t.delayed) < throttledFor:
		return 0
	}
	return max((t.allowed-usualGarbage)*live-usualUploads*rate*t.lingers.Seconds(), 0)
}
