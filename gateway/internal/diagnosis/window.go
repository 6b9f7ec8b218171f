package diagnosis

import (
	"sync"
	"time"

	"github.com/isergate/isergate/internal/latency"
)

// The kinds of commands.
const (
	Reads    = int(latency.Read)
	Writes   = int(latency.Write)
	Flushes  = int(latency.Flush)
	Discards = int(latency.Discard)
	kinds    = latency.Kinds
)

// Counters has these two fields for each kind, as in Count+Reads. They include failed commands.
const (
	Count = 0
	Time  = kinds // in nanoseconds, like the waits; it excludes LimitWait
)

// The other fields of Counters.
const (
	Failed = 2*kinds + iota
	ReadBytes
	MissBytes
	JournalWait
	ReplicationWait
	BucketWait
	BackpressureWait
	LimitWait // unlike the other waits, it counts concurrent commands once
	fields
)

// Counters are a volume's totals, or their growth in a period.
type Counters [fields]int64

// Step is the time between calls of Window.Advance.
const Step = 5 * time.Second

const (
	windowSteps = 6 // besides the current one
	// Period is the length of the window.
	Period        = windowSteps * Step
	windowSeconds = int(Period / time.Second)
)

// Window keeps the recent growth of a volume's counters. It is short, so that a remedy shows soon.
// The zero value is ready for use.
type Window struct {
	mu    sync.Mutex // guards what follows
	last  Counters
	at    time.Time             // of last
	steps [windowSteps]Counters // newest first
}

// Advance ends a step. After a pause, steps exceeds 1. A node that does not own the volume forgets its past.
func (w *Window) Advance(now time.Time, steps int, totals Counters, owned bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	growth := totals.since(w.last)
	w.last, w.at = totals, now
	if !owned {
		clear(w.steps[:])
		return
	}
	for range min(max(steps, 1), windowSteps) {
		copy(w.steps[1:], w.steps[:])
		w.steps[0] = Counters{}
	}
	w.steps[0] = growth
}

// Recent returns the growth in the window up to totals, and the length of the steps that had commands.
func (w *Window) Recent(now time.Time, totals Counters) (sum Counters, active time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if sum = totals.since(w.last); sum.commands() > 0 {
		active = min(now.Sub(w.at), Step)
	}
	for _, step := range &w.steps {
		for i := range sum {
			sum[i] += step[i]
		}
		if step.commands() > 0 {
			active += Step
		}
	}
	return sum, active
}

func (c Counters) since(earlier Counters) Counters {
	for i := range c {
		c[i] = max(0, c[i]-earlier[i]) // a reopened or renamed volume counts from 0
	}
	return c
}

func (c Counters) commands() int64 { return c.sum(Count, Count+kinds) }

func (c Counters) sum(from, to int) (n int64) {
	for _, x := range c[from:to] {
		n += x
	}
	return n
}
