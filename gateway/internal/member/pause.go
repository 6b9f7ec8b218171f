package member

import (
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/cluster"
)

const (
	pulsesPerLimit = 10
	// maxPause is how long a node may stand still before initiators may have continued on another
	// path, whatever its lease. The most impatient ones wait for 3 s.
	maxPause = 2500 * time.Millisecond
)

// pauseLimit returns the pause of invariant F8 in forward/DESIGN.md. It ends before other nodes
// give up on this one, and end its commands. A longer lease than the configured one does not raise
// it, because the node may give that back just before it pauses.
func pauseLimit(lease time.Duration) time.Duration { return min(maxPause, lease*3/4) }

// pauseDetector notices that the process, or its machine, did not run for a while. What lies in its sockets then may be from initiators that have gone on by other nodes, and have written something newer.
type pauseDetector struct {
	beat    atomic.Pointer[cluster.Lease] // of the time when it ran last; it goes by the same clocks as the node's lease
	resumed atomic.Pointer[time.Time]     // when it ran again after the last long silence; nil: there was none
	limit   time.Duration
	stop    chan struct{}
}

func newPauseDetector(limit time.Duration) *pauseDetector {
	p := &pauseDetector{limit: limit, stop: make(chan struct{})}
	p.beat.Store(&cluster.Lease{From: time.Now(), Length: limit})
	return p
}

// run has it beat until stop is closed.
func (p *pauseDetector) run() {
	t := time.NewTicker(p.limit / pulsesPerLimit)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			p.at(time.Now())
		case <-p.stop:
			return
		}
	}
}

// at tells that the process runs.
func (p *pauseDetector) at(now time.Time) {
	if !p.beat.Load().Holds(now) {
		p.resumed.Store(&now) // before the beat, so that lapsed sees one or the other
	}
	p.beat.Store(&cluster.Lease{From: now, Length: p.limit})
}

// lapsed reports whether there was a long silence after a time, as of now.
func (p *pauseDetector) lapsed(since, now time.Time) bool {
	if !p.beat.Load().Holds(now) { // it has just ended, and nobody has told yet
		return true
	}
	r := p.resumed.Load()
	return r != nil && !since.After(*r)
}

// PausedSince reports whether the process was suspended for long after that time.
func (m *Member) PausedSince(t time.Time) bool { return m.pauses.lapsed(t, time.Now()) }
