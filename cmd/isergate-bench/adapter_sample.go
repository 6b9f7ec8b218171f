package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/isergate/isergate/internal/adaptertest"
	"github.com/isergate/isergate/iser/initiator/bench"
)

// This file takes one sample of the adapter part.

const (
	// maxAdapterWindows ends a load that does not become steady. A window lasts half of -time.
	maxAdapterWindows = 9
	// maxDownloaded is the share of a read load's bytes that may come from the bucket without a note.
	maxDownloaded = 0.01
	// sampleGrowth is the most that a sample of writes adds to the bucket, as a multiple of a node's memory.
	sampleGrowth = 6
)

// adapterWindow is a window with what the stand-in reported of it.
type adapterWindow struct {
	window
	p50, p99 float64 // µs
	cpu      time.Duration
	switches int64
}

// measure warms the target up for a load, and adds a sample to the report.
func (s *adapterSite) measure(ctx context.Context, l adapterLoad) error {
	if err := s.warm(ctx, l); err != nil {
		return err
	}
	samples, err := undisturbed(s.o.stolenLimit(l.workload), func() ([]Sample, error) {
		m, err := s.sample(ctx, l)
		if err == nil {
			err = s.checkPlacement(ctx)
		}
		return []Sample{m}, err
	})
	if err != nil {
		return err
	}
	if err := s.profileLoad(ctx, l); err != nil {
		return err
	}
	if l.pattern.Writes() {
		if _, err := s.run(ctx, sequentialPass(l.access.span(s.scale()))); err != nil {
			return fmt.Errorf("read back: %w", err)
		}
	}
	m := samples[0]
	s.report.add(l.workload, s.target, m)
	if !l.pattern.Writes() && m.Downloaded > maxDownloaded {
		s.note(fmt.Sprintf("%s on `%s` also read from the bucket.", l.title(), s.target))
	}
	s.say("%-12s %-8s %8.0f IOPS, CPU %.2f µs, %.2f switches, p50 %.1f µs, p99 %.0f µs, disk reads %.2f, stolen %s",
		l.key, s.target, m.PerSecond, m.CPUPerOp, m.SwitchesPerOp, m.P50, m.P99, m.DiskRead, percent(m.Stolen))
	return s.save()
}

// load returns the request for one window.
func (s *adapterSite) load(l adapterLoad) adaptertest.Load {
	load := adaptertest.Load{Bytes: int64(l.block), Depth: int64(l.depth), Span: l.access.span(s.scale()), Order: l.access.order(),
		Count: math.MaxInt64, Duration: s.o.Time / 2, Turn: l.turn, Writes: l.pattern.Writes(), Flushes: l.flushes,
		Yields: s.cores.crowded(s.copies)}
	if l.pattern == bench.Write {
		load.Order = adaptertest.Sequential
	}
	if l.access == diskReads { // earlier loads have left some of their data in a node's own cache
		load.Offset = cachedReads.span(s.scale())
		load.Span -= load.Offset
		load.Count = load.Span / load.Bytes // a second pass would hit the page cache
	}
	return load
}

// warm brings the caches into the state that the load keeps them in.
func (s *adapterSite) warm(ctx context.Context, l adapterLoad) error {
	load := s.load(l)
	load.Depth, load.Turn, load.Duration = max(load.Depth, 8), 0, waitPatience
	var steps int
	switch l.access {
	case hotReads: // a cache may admit a block only when it is read again
		load.Order, load.Count, steps = adaptertest.Shuffled, load.Span/load.Bytes, 3
	case cachedReads:
		if _, err := s.run(ctx, sequentialPass(load.Span)); err != nil {
			return err
		}
		load.Count, steps = load.Span/load.Bytes, 1
	case skewedReads: // twice the memory in all
		if err := s.evict(); err != nil {
			return err
		}
		load.Count, steps = s.scale()/4/load.Bytes, 8
	}
	for range steps {
		if err := s.beforeWindow(l); err != nil {
			return err
		}
		if _, err := s.run(ctx, load); err != nil {
			return err
		}
	}
	return nil
}

// beforeWindow removes from the page cache what the load must not find there.
func (s *adapterSite) beforeWindow(l adapterLoad) error {
	switch l.access {
	case diskReads:
		return s.evict()
	case skewedReads:
		used, err := s.processes[0].resident()
		if err != nil {
			return err
		}
		return s.limitPageCache(max(0, s.o.Memory-used))
	}
	return nil
}

// sample runs a load until its rate is steady.
func (s *adapterSite) sample(ctx context.Context, l adapterLoad) (Sample, error) {
	if l.access == idleSession {
		return s.sampleIdle(ctx)
	}
	if l.pattern.Writes() {
		if err := prefault(sampleGrowth * s.scale()); err != nil {
			return Sample{}, err
		}
	}
	costsBefore, err := s.costs(ctx)
	if err != nil {
		return Sample{}, err
	}
	usedBefore, err := s.usage(ctx)
	if err != nil {
		return Sample{}, err
	}
	rule := steadyRule{maxWindows: cmp.Or(s.o.maxWindows, maxAdapterWindows)}
	var all []adapterWindow
	var windows []window
	for !rule.done(windows) {
		w, err := s.runWindow(ctx, l)
		if err != nil {
			return Sample{}, err
		}
		all, windows = append(all, w), append(windows, w.window)
	}
	m := summarize(all[len(all)-2*(len(all)/3):], l.block)
	_, steady := rule.judge(windows)
	m.Unsteady = !steady

	operations := float64(merge(windows).operations)
	if l.pattern.Writes() { // uploads lag, so only the whole run has all of its own and no others
		if err := s.drain(ctx); err != nil {
			return Sample{}, err
		}
		used, err := s.usage(ctx)
		if err != nil {
			return Sample{}, err
		}
		m.CPUPerOp, m.SwitchesPerOp = micros(used.CPU-usedBefore.CPU)/operations, float64(used.Switches-usedBefore.Switches)/operations
	}
	costs, err := s.costsSince(ctx, costsBefore)
	moved := operations * float64(l.block)
	m.DiskRead, m.Downloaded = costs[diskRead]/moved, costs[downloaded]/moved
	return m, err
}

func (s *adapterSite) runWindow(ctx context.Context, l adapterLoad) (w adapterWindow, _ error) {
	if err := s.beforeWindow(l); err != nil {
		return w, err
	}
	load := s.load(l)
	load.First = s.position
	ticks := readTicks()
	before, err := s.usage(ctx)
	if err != nil {
		return w, err
	}
	r, err := s.run(ctx, load)
	if err != nil {
		return w, err
	}
	after, err := s.usage(ctx)
	s.position += r.Operations
	w.window = window{operations: uint64(r.Operations), elapsed: r.Elapsed, ticks: readTicks().since(ticks)}
	w.p50, w.p99, w.cpu, w.switches = micros(r.P50), micros(r.P99), after.CPU-before.CPU, after.Switches-before.Switches
	return w, err
}

// summarize makes a sample of windows. Its latencies are the medians of theirs.
func summarize(windows []adapterWindow, block int) Sample {
	var sum adapterWindow
	var p50s, p99s []float64
	for _, w := range windows {
		sum.window = merge([]window{sum.window, w.window})
		sum.cpu += w.cpu
		sum.switches += w.switches
		p50s, p99s = append(p50s, w.p50), append(p99s, w.p99)
	}
	n := float64(sum.operations)
	return Sample{Operations: sum.operations, PerSecond: sum.rate(), MBPerSecond: sum.rate() * float64(block) / 1e6,
		P50: median(p50s), P99: median(p99s), CPUPerOp: micros(sum.cpu) / n, SwitchesPerOp: float64(sum.switches) / n,
		Seconds: sum.elapsed.Seconds(), Stolen: sum.ticks.stolenShare()}
}

// sampleIdle counts each second as an operation. It lasts long enough to include work that is due every few seconds.
// It first waits as long again, because a node finishes counting the previous load's hits a second later.
func (s *adapterSite) sampleIdle(ctx context.Context) (Sample, error) {
	rest := func() {
		select {
		case <-time.After(2 * s.o.Time):
		case <-ctx.Done():
		}
	}
	rest()
	before, err := s.usage(ctx)
	if err != nil {
		return Sample{}, err
	}
	began := time.Now()
	rest()
	after, err := s.usage(ctx)
	seconds := time.Since(began).Seconds()
	return Sample{CPUPerOp: micros(after.CPU-before.CPU) / seconds, SwitchesPerOp: float64(after.Switches-before.Switches) / seconds, Seconds: seconds}, err
}
