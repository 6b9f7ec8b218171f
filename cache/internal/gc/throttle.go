package gc

import (
	"math"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A volume's garbage may reach garbageFactor times its live data, or garbageObjects full objects.
	garbageFactor  = 2
	garbageObjects = 128
	// shortGrace is the longest grace period whose dead objects count as garbage. To bound those of a
	// longer one, writes would have to crawl.
	shortGrace = 10 * time.Second

	// maxWriteDelay bounds the wait of one write.
	maxWriteDelay = 100 * time.Millisecond
	// writeSlack is how far writes may catch up after a pause.
	writeSlack = 10 * time.Millisecond
)

// throttle slows a volume's writes if they outrun collection. It spreads the room that is left below
// the limit over the time until a cycle frees more.
type throttle struct {
	rate atomic.Int64 // bytes per second; 0: writes are not slowed

	mu         sync.Mutex    // guards the rest
	limit      int64         // stored bytes; 0 before the first survey
	pinned     int64         // bytes, at the last survey
	armed      bool          // that survey found much garbage, and collection works
	countsDead bool          // the grace period is short
	ceiling    int64         // the value of Counters.Uploaded at which the limit is reached
	ramp       int64         // the room below which writes are slowed
	backlog    int64         // the most room that dirty data and its compaction take in advance
	allowed    float64       // garbage per live byte
	lingers    time.Duration // how long an unused object stays
	horizon    time.Duration
	nextSlot   time.Time // of a write
	delayed    time.Time // when one last had to wait
}

// load is what a survey has found, in stored bytes.
type load struct {
	live, garbage, dead int64
}

func (l *load) add(in *inventory) {
	size, useful := spaceOf(in.candidates)
	l.live, l.garbage, l.dead = l.live+in.useful, l.garbage+int64(size-useful)+in.waiting.bytes, l.dead+in.dead.bytes
}

// limitWrites takes the result of a survey that began when Counters.Uploaded had the given value.
func (y *cycle) limitWrites(l load, pinned, uploaded int64) {
	c, t := y.c, &y.c.throttle
	if c.opt.Manual || y.retention != (Retention{}) || y.kind == cycleRescue || c.collectable() != nil || c.task.Status().Err != nil {
		t.release()
		return
	}
	allowed := max(garbageFactor*l.live, garbageObjects*c.env.MaxObjectBytes)
	backlog := allowed / 4
	grace := max(c.opt.Grace, y.longestGrace())
	var slack int64
	if grace <= shortGrace {
		l.garbage, backlog = l.garbage+l.dead, allowed
	} else { // little beside the dead objects, and it keeps a small volume at full speed
		allowed += int64(y.peakChurn * grace.Seconds() / 8)
		slack = int64(y.slack * float64(l.live))
	}
	t.mu.Lock()
	// Writes are not to blame for the garbage of a discard, a deleted snapshot or an earlier term. The
	// limit then follows the collection down.
	earlier := int64(math.MaxInt64)
	if t.limit > 0 {
		earlier = t.limit + max(t.pinned-pinned, 0)
	}
	t.limit, t.pinned = max(l.live+allowed+slack, min(earlier, l.live+l.garbage+max(allowed, l.garbage)/2)), pinned
	t.armed, t.ceiling, t.ramp = l.garbage > allowed/16, uploaded+t.limit-l.live-l.garbage-allowed/32, allowed/2
	t.horizon, t.backlog, t.countsDead = max(y.cycleTime, time.Second), backlog, grace <= shortGrace
	t.allowed, t.lingers = float64(allowed)/float64(max(l.live, 1)), 2*t.horizon+grace
	t.mu.Unlock()
	c.adjustWrites()
}

// longestGrace returns the longest grace period of a dead object. Collect may have set its own.
func (j *job) longestGrace() (grace time.Duration) {
	for _, d := range j.dying {
		grace = max(grace, d.grace)
	}
	return grace
}

// adjustWrites sets the rate of writes from the room that is left.
func (c *Collector) adjustWrites() {
	dirty, _ := c.host.Backlog()
	t := &c.throttle
	t.mu.Lock()
	defer t.mu.Unlock()
	var rate int64
	if room := t.ceiling - c.home.Counters.Uploaded.Load() - min(dirty+dirty/2, t.backlog); t.armed && room < t.ramp {
		rate = max(int64(float64(room)/t.horizon.Seconds()), c.env.MaxObjectBytes/2)
	}
	t.rate.Store(rate)
}

// awaitsDeletion reports whether copies of the given size would exceed the limit, while a short grace
// period is about to free more.
func (c *Collector) awaitsDeletion(copies, dead int64) bool {
	t := &c.throttle
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.armed && t.countsDead && dead > t.ramp/4 && t.ceiling-c.home.Counters.Uploaded.Load() < copies
}

// release lets writes run freely while collection is held up.
func (t *throttle) release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limit, t.armed = 0, false
	t.rate.Store(0)
}

// AdmitsWrite reports whether a write need not wait, and counts it if so.
func (c *Collector) AdmitsWrite(bytes int64) bool { return c.writeDelay(bytes, false) == 0 }

// DelayWrite counts a write, and returns how long it must wait.
func (c *Collector) DelayWrite(bytes int64) time.Duration {
	if c.throttle.rate.Load() != 0 && c.destage.Failing() {
		c.throttle.release()
	}
	return c.writeDelay(bytes, true)
}

func (c *Collector) writeDelay(bytes int64, waits bool) time.Duration {
	t := &c.throttle
	rate := t.rate.Load()
	if rate == 0 {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	delay := min(max(t.nextSlot.Sub(now), -writeSlack), maxWriteDelay)
	if delay <= 0 || waits {
		t.nextSlot = now.Add(delay + time.Duration(bytes*int64(time.Second)/rate))
	}
	if delay > 0 {
		t.delayed = now
	}
	return max(delay, 0)
}

// slowing reports whether a write has had to wait recently.
func (t *throttle) slowing() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.armed && time.Since(t.delayed) < 2*t.horizon
}
