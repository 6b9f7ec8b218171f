// Package siteclock checks a node's clock against those of its peers and object stores, so that one
// wrong date neither expires nor deletes anything early. It never sets the system's clock.
package siteclock

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Tolerance is the largest difference at which two clocks agree. S3 allows three times as much.
	Tolerance = 5 * time.Minute
	// maxAge ends the use of a reading that nothing has renewed.
	maxAge = 24 * time.Hour
)

// reading is the date that another clock has shown.
type reading struct {
	date  time.Time
	taken time.Time
	store bool
}

// now advances the reading by the monotonic clock, so a step of the local date does not change it.
func (r reading) now() time.Time { return r.date.Round(0).Add(time.Since(r.taken)) }

// significant returns 0 for a difference within the tolerance.
func significant(d time.Duration) time.Duration {
	if d.Abs() <= Tolerance {
		return 0
	}
	return d
}

// Clock is one node's view of the date. While all clocks agree, and for a nil Clock, its methods
// return the local time. They may be called concurrently.
type Clock struct {
	shift atomic.Int64

	mu       sync.Mutex // guards what follows
	readings map[string]reading
	offsets  map[string]time.Duration // of the readings, when they were taken
	awaiting bool
}

func (c *Clock) local() time.Time {
	if c == nil {
		return time.Now()
	}
	return time.Now().Add(time.Duration(c.shift.Load()))
}

// Shift makes the local clock appear wrong by d. Simulations use it, whose nodes share one clock.
func (c *Clock) Shift(d time.Duration) { c.shift.Store(int64(d)) }

// NotePeer records the date that another node of the cluster has just shown.
func (c *Clock) NotePeer(name string, date time.Time) { c.note(name, date, false) }

// NoteStore records the date that an object store has just shown.
func (c *Clock) NoteStore(name string, date time.Time) { c.note(name, date, true) }

func (c *Clock) note(name string, date time.Time, store bool) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.readings == nil {
		c.readings, c.offsets = map[string]reading{}, map[string]time.Duration{}
	}
	c.readings[name], c.offsets[name] = reading{date, time.Now(), store}, date.Round(0).Sub(c.local())
}

// Forget drops a reading.
func (c *Clock) Forget(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.readings, name)
	delete(c.offsets, name)
}

// Await says whether the node has yet to ask its peers. Until it has, Earliest is the zero time.
func (c *Clock) Await(peers bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.awaiting = peers
}

// estimate has the differences from the local clock that the readings support.
type estimate struct {
	low, high time.Duration // the two medians of all clocks, which differ if there is no majority
	store     time.Duration // of the store that is closest to the majority; low if there is none
	awaiting  bool
}

func (c *Clock) estimate() (time.Time, estimate) {
	now := c.local()
	if c == nil {
		return now, estimate{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return now, c.estimateLocked(func(_ string, r reading) time.Duration { return significant(r.now().Sub(now)) })
}

func (c *Clock) estimateLocked(offset func(string, reading) time.Duration) estimate {
	all, stores := []time.Duration{0}, []time.Duration(nil)
	for name, r := range c.readings {
		if time.Since(r.taken) > maxAge {
			delete(c.readings, name)
			delete(c.offsets, name)
		} else if all = append(all, offset(name, r)); r.store {
			stores = append(stores, all[len(all)-1])
		}
	}
	slices.Sort(all)
	slices.Sort(stores)
	e := estimate{low: all[(len(all)-1)/2], high: all[len(all)/2], awaiting: c.awaiting}
	if e.store = e.low; len(stores) > 0 {
		e.store = slices.MinFunc(stores, func(a, b time.Duration) int {
			return cmp.Compare((a - e.majority()).Abs(), (b - e.majority()).Abs())
		})
	}
	return e
}

// majority is 0 unless most clocks contradict the local one in the same direction.
func (e estimate) majority() time.Duration { return min(max(0, e.low), e.high) }

// Now returns the local time, unless a majority of the clocks contradicts it.
func (c *Clock) Now() time.Time {
	now, e := c.estimate()
	return now.Add(e.majority())
}

// Earliest returns the earliest date that may be right. Use it to decide that data is due for
// deletion. The stores count even against a majority, because nodes often share a time service.
func (c *Clock) Earliest() time.Time {
	now, e := c.estimate()
	if e.awaiting {
		return time.Time{}
	}
	return now.Add(min(e.low, e.store))
}

// Latest returns the latest date that may be right. Use it as the start of a period that protects data.
func (c *Clock) Latest() time.Time {
	now, e := c.estimate()
	return now.Add(max(e.high, e.store))
}

// Difference says how far another clock is ahead of the local one.
type Difference struct {
	Name  string
	Ahead time.Duration
}

// Doubts returns the clocks that differ from the local one, by name. It returns none while the
// majority and a store agree with it. A difference counts only if it existed at the reading, and still does:
// a correction of the local clock ends it at once, and a pause of the machine does not cause one.
func (c *Clock) Doubts() (all []Difference) {
	now := c.local()
	c.mu.Lock()
	defer c.mu.Unlock()
	offset := func(name string, r reading) time.Duration {
		if significant(c.offsets[name]) == 0 {
			return 0
		}
		return significant(r.now().Sub(now))
	}
	if e := c.estimateLocked(offset); e.low == 0 && e.high == 0 && e.store == 0 {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(c.readings)) {
		if d := offset(name, c.readings[name]); d != 0 {
			all = append(all, Difference{name, d})
		}
	}
	return all
}
