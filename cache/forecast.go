package cache

import (
	"context"
	"fmt"
	"math"
	"time"
)

// Forecast says how far a backlog is from its limit and from its end, if writers go on as they did over the last minutes. The clock is the
// monotonic one, but for RPO across a restart.
type Forecast struct {
	RPO         time.Duration // age of the oldest acknowledged write that is not in the bucket; 0: all are
	WriteRate   float64       // bytes per second that writers add to what is dirty; Unknown at first
	DestageRate float64       // bytes per second that destage takes away; Unknown at first
	FullIn      time.Duration // until writers wait for room in the dirty budget or the journal; Unknown: not at this rate, or too little was seen
	DrainedIn   time.Duration // until nothing is dirty; Unknown: not at this rate, or too little was seen
}

// Unknown stands for what a Forecast cannot say.
const Unknown = -1

// The rates of a forecast are taken every forecastEvery, and are averages of which the latest counts most: over forecastWindow or, where that one differs by more than a
// factor of two, over forecastShort, so that a load that has changed counts at once. Nothing is said before forecastLeast.
const (
	forecastEvery  = 5 * time.Second
	forecastWindow = 5 * time.Minute
	forecastShort  = 30 * time.Second
	forecastLeast  = 15 * time.Second
	forecastMost   = 100 * 365 * 24 * time.Hour // longer is never
)

// average is that of a rate in bytes per second. What is longer ago than the window counts little; what was before the first sample does not count.
type average struct{ sum, weight float64 }

func (a *average) add(perSecond float64, took, window time.Duration) {
	keep := math.Exp(-took.Seconds() / window.Seconds())
	a.sum = a.sum*keep + perSecond*(1-keep)
	a.weight = a.weight*keep + 1 - keep
}

// pace is a rate in bytes per second, as a short and a long average.
type pace struct {
	short, long average
	seen        time.Duration
}

func (p *pace) add(bytes int64, took time.Duration) {
	perSecond := float64(bytes) / took.Seconds()
	p.short.add(perSecond, took, forecastShort)
	p.long.add(perSecond, took, forecastWindow)
	p.seen += took
}

// rate is never negative, but for Unknown.
func (p *pace) rate() float64 {
	if p.seen < forecastLeast {
		return Unknown
	}
	short, long := max(0, p.short.sum/p.short.weight), max(0, p.long.sum/p.long.weight)
	if max(short, long) > 2*min(short, long) {
		return short
	}
	return long
}

// inflow is what is known of a volume's rates. Engine.forecasts changes it, under Volume.mu.
type inflow struct {
	write, destage pace
	at             time.Time // of the last sample
	used, drained  int64     // as of then
	failing        bool      // as of then
	told           int       // how many of the thresholds were announced
	eased          time.Time // since when the last of them is far away again; zero: it is not
	slowed         time.Time // since when writers are slowed, as was announced; zero: they are not
}

// thresholds are the times until a budget is full at which that is announced.
var thresholds = [...]struct {
	in       time.Duration
	severity string
}{{time.Hour, "warning"}, {10 * time.Minute, "error"}}

// announceFrom is the share of the dirty budget below which a forecast is not announced: a burst of writes is not an outage.
const announceFrom = 4

// forecasts takes samples until ctx ends.
func (e *Engine) forecasts(ctx context.Context) {
	tick := time.NewTicker(forecastEvery)
	defer tick.Stop()
	var journal pace // counts only while something keeps segments from being given back: else its use goes up and down
	last, at := int64(0), time.Time{}
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			kept := false
			for _, v := range e.all() {
				kept = v.sample(now) || kept
				v.tellSlowed(now)
				v.destage.CheckStall(now)
				v.destage.CheckRecoveryPoint(now)
				v.contractHeld() // here, because nothing here waits for the device
			}
			used, _ := e.journal.Usage()
			if took := now.Sub(at); kept && !at.IsZero() && took > 0 {
				journal.add(used-last, took)
			} else {
				journal = pace{}
			}
			e.journalGrows.Store(math.Float64bits(journal.rate()))
			last, at = used, now
		}
	}
}

// sample takes the volume's rates, and announces that its budget will be full. It reports whether destage fails.
func (v *Volume) sample(now time.Time) (failing bool) {
	used, limit, _ := v.budget.usage()
	drained := v.destage.Drained()
	v.mu.Lock()
	f := &v.inflow
	failing = v.destage.Failure().Lasts(now)
	took := now.Sub(f.at)
	switch {
	case f.at.IsZero() || took <= 0:
	case failing == f.failing:
		f.write.add(used-f.used+drained-f.drained, took)
		f.destage.add(drained-f.drained, took)
	case failing: // what destage was before the change tells nothing, nor does the sample in which it changed
		f.write.add(used-f.used+drained-f.drained, took)
		f.destage = pace{}
	default:
		f.write, f.destage = pace{}, pace{} // writers may have waited
	}
	f.failing = failing
	f.at, f.used, f.drained = now, used, drained
	v.mu.Unlock()
	full := v.forecast(now).FullIn
	level := 0
	for level < len(thresholds) && full != Unknown && full <= thresholds[level].in && used > limit/announceFrom {
		level++
	}
	v.mu.Lock()
	told := f.told
	switch {
	case level > told, used <= limit/announceFrom:
		f.told, f.eased = level, time.Time{}
	case told == 0 || full != Unknown && full <= 2*thresholds[told-1].in:
		f.eased = time.Time{}
	case f.eased.IsZero():
		f.eased = now
	case now.Sub(f.eased) >= forecastWindow: // writers that come in bursts are no news each time
		f.told, f.eased = told-1, now
	}
	write := f.write.rate()
	v.mu.Unlock()
	if level > told {
		v.event(thresholds[level-1].severity, "budget_fills", fmt.Sprintf("%d of %d MiB of the dirty budget are used, and writers add %.3g MiB/s: writes will block in %s: increase the upload rate or the budget",
			used>>20, limit>>20, write/(1<<20), full.Round(time.Second)))
	}
	return failing
}

// forecast says how the volume goes on.
func (v *Volume) forecast(now time.Time) Forecast {
	used, limit, _ := v.budget.usage()
	oldest := v.destage.Oldest()
	journalUsed, journalSize := v.e.journal.Usage()
	v.mu.RLock()
	f := Forecast{WriteRate: v.inflow.write.rate(), DestageRate: v.inflow.destage.rate(), FullIn: Unknown, DrainedIn: Unknown}
	failing := v.destage.Failure().Lasts(now)
	changed := !v.inflow.at.IsZero() && failing != v.inflow.failing // since the last sample
	v.mu.RUnlock()
	if !oldest.IsZero() {
		f.RPO = max(0, now.Sub(oldest))
	}
	switch {
	case failing:
		f.DestageRate = 0
	case changed:
		f.DestageRate = Unknown
	}
	if used == 0 {
		f.DrainedIn = 0
	}
	if f.WriteRate != Unknown && f.DestageRate != Unknown {
		// While uploads keep up, the rates differ only by the data that waits for the next object.
		if missed, _ := v.destage.Missed(now); failing || !missed.IsZero() || used > limit/announceFrom {
			f.FullIn = timeFor(limit-used, f.WriteRate-f.DestageRate)
		}
		if used > 0 {
			f.DrainedIn = timeFor(used, f.DestageRate-f.WriteRate)
		}
	}
	if grows := math.Float64frombits(v.e.journalGrows.Load()); grows > 0 {
		if in := timeFor(journalSize-journalUsed, grows); in != Unknown && (f.FullIn == Unknown || in < f.FullIn) {
			f.FullIn = in
		}
	}
	return f
}

// timeFor is how long it takes to move so many bytes, Unknown if it takes for ever.
func timeFor(bytes int64, rate float64) time.Duration {
	seconds := float64(max(bytes, 0)) / rate
	if rate <= 0 || seconds > forecastMost.Seconds() {
		return Unknown
	}
	return time.Duration(seconds * float64(time.Second))
}

// tellSlowed announces that writers are slowed, and that they are not any more.
func (v *Volume) tellSlowed(now time.Time) {
	if v.serving() != nil {
		return
	}
	since := v.budget.slowedAt(now)
	v.mu.Lock()
	before := v.inflow.slowed
	v.inflow.slowed = since
	v.mu.Unlock()
	if before.IsZero() == since.IsZero() {
		return
	}
	used, limit, _ := v.budget.usage()
	if since.IsZero() {
		v.event("info", "writers_not_slowed", fmt.Sprintf("write throttling ended after %s; %d of %d MiB of the dirty budget are used", now.Sub(before).Round(time.Second), used>>20, limit>>20))
		return
	}
	// The present use would mislead: an upload may have freed the budget since.
	v.event("warning", "writers_slowed", fmt.Sprintf("writes have nearly filled the dirty budget of %d MiB: above %.0f %% writes are slowed towards the upload rate, and at the limit they block: increase the upload rate or the budget",
		limit>>20, rampStart*100))
}
