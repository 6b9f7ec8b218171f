package volume

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/charts"
	"github.com/isergate/isergate/gateway/internal/timing"
	"github.com/isergate/isergate/internal/jobs"
)

// The history has an hour of steps. Waits are summed over its last five minutes, and the load is
// averaged over its last 15 seconds.
const (
	stepSeconds  = 5 // as diagnosis.Step
	historySteps = 3600 / stepSeconds
	waitSteps    = 300 / stepSeconds
	loadSteps    = 15 / stepSeconds
)

// counters is the number of fields of charts.Values that are sampled.
const counters = charts.LimitWait + 1

// traffic counts the successful operations of one kind.
type traffic struct{ count, bytes, nanoseconds atomic.Int64 }

// done counts an operation in the metrics and for the history.
func (v *Volume) done(o op, bytes int64, began time.Time, err error) {
	took := time.Since(began)
	v.stats.Load().done(o, bytes, took, err)
	if err == nil && o != opFlush && o != opForward {
		t := &v.traffic[o]
		t.count.Add(1)
		t.bytes.Add(bytes)
		t.nanoseconds.Add(int64(took))
	}
}

// HostChanges counts the writes and discards of hosts that this node has executed.
func (v *Volume) HostChanges() int64 {
	return v.traffic[opWrite].count.Load() + v.traffic[opWriteSame].count.Load() + v.traffic[opDeallocate].count.Load()
}

// scheduleSamples does not use a tick, whose runs would drift away from the steps.
func (s *Set) scheduleSamples() {
	const length = stepSeconds * time.Second
	last := time.Now()
	s.term.Add(nil, jobs.Job{Next: func(time.Time) time.Time { return last.Add(length) }, Run: func(context.Context) error {
		var site charts.Values
		now := time.Now()
		steps := now.Sub(last).Round(length) / length
		s.ObserveSite(new(s.opt.Catalog.State()))
		for _, v := range s.All() {
			owned := v.Copy.Assigned() && !v.Entry().Trashed()
			totals := v.totals()
			var hosts timing.Recent
			if owned {
				hosts = s.opt.Timings.Recent(v.ID, length+timing.Step/2)
			}
			site[charts.DirtyBytes] += v.chart(now, v.history.add(now, int(steps), totals, hosts, owned), owned)
			v.recent.Advance(now, int(steps), v.diagnosisCounters(totals), owned)
			v.observeBucket()
		}
		s.charts.Add(charts.Site, site)
		last = last.Add(steps * length)
		return nil
	}})
}

func (v *Volume) totals() (c [counters]int64) {
	r, w := &v.traffic[opRead], &v.traffic[opWrite]
	c[charts.ReadCount], c[charts.ReadBytes], c[charts.ReadTime] = r.count.Load(), r.bytes.Load(), r.nanoseconds.Load()
	c[charts.WriteCount], c[charts.WriteBytes], c[charts.WriteTime] = w.count.Load(), w.bytes.Load(), w.nanoseconds.Load()
	c[charts.LimitWait] = int64(v.Unit.Throttled())
	if engine := v.Engine(); engine != nil {
		status, waits := engine.CacheStatus(), engine.Waits()
		c[charts.HitBytes], c[charts.MissBytes] = status.HitBytes, status.MissBytes
		c[charts.JournalWait], c[charts.ReplicationWait] = int64(waits.Journal), int64(waits.Replication)
		c[charts.BucketWait], c[charts.BackpressureWait] = int64(waits.Bucket), int64(waits.Backpressure)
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
	return int64(c[charts.ReadCount]+c[charts.WriteCount]) / stepSeconds, int64(c[charts.ReadBytes]+c[charts.WriteBytes]) / stepSeconds
}

// history keeps how much each counter grew in each step.
type history struct {
	mu       sync.Mutex // guards what follows
	last     [counters]int64
	at       time.Time // of last
	steps    int       // so far
	lastBusy int
	ring     *[historySteps][counters]float32 // 37 KiB; nil while all of it would be zero
}

// add spreads the growth since the last call over steps, which exceeds 1 after a pause. It returns
// that growth.
func (h *history) add(now time.Time, steps int, totals [counters]int64, hosts timing.Recent, owned bool) (sum charts.Values) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var growth [counters]float32
	for i := range totals {
		sum[i] = float32(max(0, totals[i]-h.last[i])) // a reopened volume counts from 0
	}
	addHostTimes(&sum, hosts)
	for i := range growth {
		growth[i] = sum[i] / float32(steps)
	}
	h.last, h.at = totals, now
	if !owned {
		h.steps, h.ring = 0, nil
		return sum
	}
	h.steps += steps
	if growth != [counters]float32{} {
		if h.lastBusy = h.steps; h.ring == nil {
			h.ring = new([historySteps][counters]float32)
		}
	} else if h.ring == nil || h.steps-h.lastBusy >= historySteps {
		h.ring = nil
		return sum
	}
	for age := range min(steps, historySteps) {
		h.ring[(h.steps-age)%historySteps] = growth
	}
	return sum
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
	commands, seconds := c[charts.ReadCount]+c[charts.WriteCount], float32(steps*stepSeconds)
	if commands == 0 {
		return api.Load{}
	}
	return api.Load{
		ReadIOPS: c[charts.ReadCount] / seconds, ReadBytesPerSecond: c[charts.ReadBytes] / seconds,
		WriteIOPS: c[charts.WriteCount] / seconds, WriteBytesPerSecond: c[charts.WriteBytes] / seconds,
		LatencySeconds: (c[charts.ReadTime] + c[charts.WriteTime]) / commands / 1e9,

		HitBytesPerSecond: c[charts.HitBytes] / seconds, MissBytesPerSecond: c[charts.MissBytes] / seconds,
	}
}

func (h *history) describe() api.History {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := api.History{StepSeconds: stepSeconds, Samples: []api.Sample{}}
	for age := min(h.steps, historySteps) - 1; age >= 0; age-- {
		var c charts.Values
		if h.ring != nil {
			copy(c[:], h.ring[(h.steps-age)%historySteps][:])
		}
		end := h.at.Unix() - int64(age*stepSeconds)
		out.Samples = append(out.Samples, c.Sample(end-stepSeconds, end))
		if w := &out.Waits; age < waitSteps {
			w.WindowSeconds += stepSeconds
			w.JournalSeconds += c[charts.JournalWait] / 1e9
			w.ReplicationSeconds += c[charts.ReplicationWait] / 1e9
			w.S3Seconds += c[charts.BucketWait] / 1e9
			w.BackpressureSeconds += c[charts.BackpressureWait] / 1e9
		}
	}
	return out
}
