package volume

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// The history has an hour of steps. Waits are summed over its last five minutes, and the load is
// averaged over its last 15 seconds.
const (
	stepSeconds  = 5
	historySteps = 3600 / stepSeconds
	waitSteps    = 300 / stepSeconds
	loadSteps    = 15 / stepSeconds
)

// The counters that are sampled. Times are in nanoseconds.
const (
	readCount = iota
	readBytes
	readTime
	writeCount
	writeBytes
	writeTime
	hitBytes
	missBytes
	journalWait
	replicationWait
	bucketWait
	backpressureWait
	counters
)

// traffic counts the successful operations of one kind.
type traffic struct{ count, bytes, nanoseconds atomic.Int64 }

// done counts an operation in the metrics and for the history.
func (v *Volume) done(o op, bytes int64, began time.Time, err error) {
	took := time.Since(began)
	v.stats.Load().done(o, bytes, took, err)
	if err == nil && o <= opWrite {
		t := &v.traffic[o]
		t.count.Add(1)
		t.bytes.Add(bytes)
		t.nanoseconds.Add(int64(took))
	}
}

// sampleHistory runs until ctx ends.
func (s *Set) sampleHistory(ctx context.Context) {
	tick := time.NewTicker(stepSeconds * time.Second)
	defer tick.Stop()
	for began, last := time.Now(), 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		now := time.Now()
		if step := int(now.Sub(began).Seconds()/stepSeconds + 0.5); step > last {
			for _, v := range s.All() {
				v.history.add(now, step-last, v.totals(), v.Copy.Assigned() && !v.Entry().Trashed())
				v.observeBucket(now)
			}
			last = step
		}
	}
}

func (v *Volume) totals() (c [counters]int64) {
	r, w := &v.traffic[opRead], &v.traffic[opWrite]
	c[readCount], c[readBytes], c[readTime] = r.count.Load(), r.bytes.Load(), r.nanoseconds.Load()
	c[writeCount], c[writeBytes], c[writeTime] = w.count.Load(), w.bytes.Load(), w.nanoseconds.Load()
	if engine := v.Engine(); engine != nil {
		status, waits := engine.CacheStatus(), engine.Waits()
		c[hitBytes], c[missBytes] = status.HitBytes, status.MissBytes
		c[journalWait], c[replicationWait] = int64(waits.Journal), int64(waits.Replication)
		c[bucketWait], c[backpressureWait] = int64(waits.Bucket), int64(waits.Backpressure)
	}
	return c
}

// History returns the recent load of the volume, while this node owns it.
func (v *Volume) History() api.History { return v.history.describe() }

// Rates returns the reads and writes per second in the last step, and their bytes.
func (v *Volume) Rates() (commands, bytes int64) {
	h := &v.history
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ring == nil {
		return 0, 0
	}
	c := &h.ring[h.steps%historySteps]
	return int64(c[readCount]+c[writeCount]) / stepSeconds, int64(c[readBytes]+c[writeBytes]) / stepSeconds
}

// history keeps how much each counter grew in each step.
type history struct {
	mu       sync.Mutex // guards what follows
	last     [counters]int64
	at       time.Time // of last
	steps    int       // so far
	lastBusy int
	ring     *[historySteps][counters]float32 // 34 KiB; nil while all of it would be zero
}

// add spreads the growth since the last call over steps, which exceeds 1 after a pause.
func (h *history) add(now time.Time, steps int, totals [counters]int64, owned bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var growth [counters]float32
	for i := range totals {
		growth[i] = float32(max(0, totals[i]-h.last[i])) / float32(steps) // a reopened volume counts from 0
	}
	h.last, h.at = totals, now
	if !owned {
		h.steps, h.ring = 0, nil
		return
	}
	h.steps += steps
	if growth != [counters]float32{} {
		if h.lastBusy = h.steps; h.ring == nil {
			h.ring = new([historySteps][counters]float32)
		}
	} else if h.ring == nil || h.steps-h.lastBusy >= historySteps {
		h.ring = nil
		return
	}
	for age := range min(steps, historySteps) {
		h.ring[(h.steps-age)%historySteps] = growth
	}
}

// load is zero for an idle volume.
func (h *history) load() api.Load {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ring == nil {
		return api.Load{}
	}
	steps := min(h.steps, loadSteps)
	var c [counters]float32
	for age := range steps {
		for i, growth := range &h.ring[(h.steps-age)%historySteps] {
			c[i] += growth
		}
	}
	commands, seconds := c[readCount]+c[writeCount], float32(steps*stepSeconds)
	if commands == 0 {
		return api.Load{}
	}
	return api.Load{
		ReadIOPS: c[readCount] / seconds, ReadBytesPerSecond: c[readBytes] / seconds,
		WriteIOPS: c[writeCount] / seconds, WriteBytesPerSecond: c[writeBytes] / seconds,
		LatencySeconds: (c[readTime] + c[writeTime]) / commands / 1e9,
	}
}

func (h *history) describe() api.History {
	h.mu.Lock()
	defer h.mu.Unlock()
	ratio := func(x, y float32) *float32 {
		if y == 0 {
			return nil
		}
		return new(x / y)
	}
	out := api.History{StepSeconds: stepSeconds, Samples: []api.Sample{}}
	for age := min(h.steps, historySteps) - 1; age >= 0; age-- {
		var c [counters]float32
		if h.ring != nil {
			c = h.ring[(h.steps-age)%historySteps]
		}
		out.Samples = append(out.Samples, api.Sample{
			Time: h.at.Unix() - int64(age*stepSeconds), HitRatio: ratio(c[hitBytes], c[hitBytes]+c[missBytes]),
			ReadIOPS: c[readCount] / stepSeconds, ReadBytesPerSecond: c[readBytes] / stepSeconds,
			WriteIOPS: c[writeCount] / stepSeconds, WriteBytesPerSecond: c[writeBytes] / stepSeconds,
			ReadLatencySeconds: ratio(c[readTime]/1e9, c[readCount]), WriteLatencySeconds: ratio(c[writeTime]/1e9, c[writeCount]),
		})
		if w := &out.Waits; age < waitSteps {
			w.WindowSeconds += stepSeconds
			w.JournalSeconds += c[journalWait] / 1e9
			w.ReplicationSeconds += c[replicationWait] / 1e9
			w.S3Seconds += c[bucketWait] / 1e9
			w.BackpressureSeconds += c[backpressureWait] / 1e9
		}
	}
	return out
}
