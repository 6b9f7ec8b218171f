package gc

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	// A node is loaded for loadLasts after it has served loadIOPS for loadSample, or taken writes
	// that fill loadObjects a second.
	loadIOPS    = 500
	loadObjects = 4
	loadSample  = 100 * time.Millisecond
	loadLasts   = time.Second

	// catchUp is how many times faster than writes produce garbage a loaded node removes it.
	catchUp = 4
	// compactionRest is for how many times their working time a bucket's compactions rest otherwise.
	compactionRest = 4

	pacePoll = 20 * time.Millisecond
)

// noGarbage stands for the garbage of a relocator that has no writes to catch up with.
const noGarbage = math.MaxInt64

// pace decides when a relocator starts its next object. It holds nothing back unless relocation
// would slow commands: the node is loaded, or the volume takes writes that wait for uploads. Then
// objects go one at a time with rests between them, or faster if the volume's garbage requires it.
type pace struct {
	c    *Collector
	rest time.Duration // times the working time

	// These belong to the caller of wait.
	firstChurn, churn, commands, written int64 // the counters: at the start, and at the last sample
	sampled, loadedUntil                 time.Time

	mu        sync.Mutex // guards the rest
	inFlight  int
	restUntil time.Time
}

func newPace(c *Collector, rest time.Duration) *pace {
	churn := c.home.Counters.Churn.Load()
	return &pace{c: c, rest: rest, firstChurn: churn, churn: churn, commands: c.env.Activity.Load(), written: c.env.Written.Load(), sampled: time.Now()}
}

// wait returns when the next object may start. The earlier ones remove so many bytes of garbage.
func (p *pace) wait(ctx context.Context, garbage int64) error {
	for !p.allows(time.Now(), garbage) {
		if err := backoff.Sleep(ctx, pacePoll); err != nil {
			return err
		}
	}
	return nil
}

func (p *pace) allows(now time.Time, garbage int64) bool {
	c := p.c
	failing := c.destage.Failing() || c.home.Gate.Closed() != nil
	churn, commands, written := c.home.Counters.Churn.Load(), c.env.Activity.Load(), c.env.Written.Load()
	elapsed := now.Sub(p.sampled)
	seconds := max(elapsed, loadSample).Seconds()
	loaded := float64(commands-p.commands) >= loadIOPS*seconds || float64(written-p.written) >= loadObjects*float64(c.env.MaxObjectBytes)*seconds
	writesWait := churn != p.churn && c.integrity.NeedsObject()
	if loaded || writesWait {
		p.loadedUntil = now.Add(loadLasts)
	}
	if elapsed >= loadSample {
		p.churn, p.commands, p.written, p.sampled = churn, commands, written, now
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case failing: // a logged relocation stays in memory until the outage ends
		return p.inFlight == 0
	case now.After(p.loadedUntil), garbage < catchUp*(churn-p.firstChurn), garbage != noGarbage && c.throttle.slowing():
		return true
	}
	return p.inFlight == 0 && !now.Before(p.restUntil)
}

// start counts an object as in flight until done is called.
func (p *pace) start() (done func()) {
	began := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.inFlight++
	return func() {
		worked, sharers := min(time.Since(began), p.c.env.CommandWait), p.c.slots.relocations.relocators.Load()
		p.mu.Lock()
		defer p.mu.Unlock()
		p.inFlight--
		p.restUntil = time.Now().Add(worked * p.rest * time.Duration(sharers))
	}
}
