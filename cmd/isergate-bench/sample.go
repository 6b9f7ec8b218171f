package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/iser/initiator/bench"
)

// This file takes one sample of an I/O workload on a running site.

// jobs returns the jobs of a cell. The costs are attributed to the last.
func (s *site) jobs(x cell) ([]job, error) {
	j := s.job(x.workload.mode, x.target.hop)
	j.workload, j.iser = x.workload, x.target.iser
	if !x.target.ownClient {
		j.fio = s.o.Fio
	}
	if x.target.name == compressible {
		program, err := os.ReadFile(s.o.Isergate)
		if err != nil {
			return nil, err
		}
		// The second half has compressed debugging information.
		if j.data = program[:len(program)/2]; len(j.data) <= bulkNeighbour.block {
			return nil, fmt.Errorf("%s is too small to serve as compressible data: give -isergate the binary itself", s.o.Isergate)
		}
	}
	switch quarter := s.o.Size / 4; j.mode {
	case besideBulk:
		bulk, err := s.jobs(cell{bulkNeighbour, x.target})
		return append([]job{j}, bulk...), err
	case firstRead:
		j.offset, j.size, j.duration = 3*quarter, quarter, s.o.Time
	case fromMemory:
		j.size = quarter
	}
	return []job{j}, nil
}

// prepare gives the data the layout that the job expects, and puts it where the job expects it.
func (s *site) prepare(ctx context.Context, j job) (err error) {
	if j.mode != rewrite && s.layout != scattered {
		if err := s.age(ctx); err != nil {
			return err
		}
	}
	switch j.mode {
	case onePass, besideBulk:
		s.layout = mixedLayout // once the job has run
	case rewrite:
		if s.layout != sequential {
			err = s.pass(ctx, bench.Write, 0, s.o.Size)
			s.layout = sequential
		}
	case firstRead:
		err = s.pass(ctx, bench.Write, j.offset, j.size)
	case fromMemory:
		err = s.pass(ctx, bench.Read, j.offset, j.size)
	case fromDisk:
		err = errors.Join(s.quiesce(ctx, j), s.evict())
	}
	if err != nil {
		return err
	}
	return s.awaitDefragmentation(ctx)
}

// measure adds one sample to a cell.
func (s *site) measure(ctx context.Context, x cell) error {
	jobs, err := s.jobs(x)
	if err != nil {
		return err
	}
	samples, err := undisturbed(s.o.stolenLimit(x.workload), func() ([]Sample, error) { return s.attempt(ctx, x, jobs) })
	if err != nil {
		return err
	}
	for i, j := range jobs {
		s.report.add(j.workload, x.target.name, samples[i])
	}
	if err := s.save(); err != nil {
		return err
	}
	if s.o.Profile == "" || s.nodes == nil {
		return nil
	}
	return s.profile(ctx, x, jobs)
}

// attempt runs the jobs, and returns a sample of each. Its costs reach from one idle state of the site
// to the next, so they include the warm-up and the collection that follows.
func (s *site) attempt(ctx context.Context, x cell, jobs []job) (samples []Sample, _ error) {
	if err := s.prepare(ctx, jobs[0]); err != nil {
		return nil, err
	}
	fill, err := s.lowestFill(ctx)
	if err != nil {
		return nil, err
	}
	before, err := s.costs(ctx)
	if err != nil {
		return nil, err
	}
	tallies, err := s.runJobs(ctx, jobs)
	if err != nil {
		return nil, err
	}
	if jobs[0].mode == onePass {
		s.layout = sequential
	}
	last, ended := len(jobs)-1, time.Now()
	if err := s.finish(ctx, jobs[last]); err != nil {
		return nil, err
	}
	if tallies[last].costs, err = s.costsSince(ctx, before); err != nil {
		return nil, err
	}
	for i, j := range jobs {
		m := tallies[i].sample(j.block)
		m.CacheFill = fill
		samples = append(samples, m)
		s.say("%-34s %-16s %6.0f/s %5.0f MB/s  p99 %8s  CPU %.1f µs, client %.1f  per byte: written %.2f, read %.2f, downloaded %.2f  cache %s  stolen %s  measured %.0f s, waited %.0f s",
			j.name, x.target.name, m.PerSecond, m.MBPerSecond, micro(m.P99), m.CPUPerOp, m.ClientCPUPerOp, m.DiskWritten, m.DiskRead, m.Downloaded,
			percent(fill), percent(m.Stolen), m.Seconds, time.Since(ended).Seconds())
	}
	err = s.checkPlacement(ctx)
	if errors.Is(err, errMisplaced) {
		s.note(fmt.Sprintf("A sample of %s on `%s` was rejected, because a volume lost its owner or a copy.", x.workload.name, x.target.name))
		s.say("%v", err)
		err = cmp.Or(s.place(ctx), err)
	}
	return samples, err
}

// runJobs runs the first job until it is steady, and any other beside it.
func (s *site) runJobs(ctx context.Context, jobs []job) ([]tally, error) {
	group, ctx := errgroup.WithContext(ctx)
	var ended atomic.Bool
	if jobs[0].mode == fromDisk {
		group.Go(func() (err error) {
			for ; err == nil && !ended.Load(); time.Sleep(100 * time.Millisecond) {
				err = s.evict()
			}
			return err
		})
	}
	tallies := make([]tally, len(jobs))
	for i, j := range jobs {
		s.seed++
		j.seed = s.seed
		rule := s.rule(j.workload)
		done := rule.done
		if i > 0 {
			done = func([]window) bool { return ended.Load() }
		}
		group.Go(func() (err error) {
			defer ended.Store(true)
			if j.endsByItself() {
				tallies[i], err = j.tallyPass(ctx)
			} else {
				tallies[i], err = j.tallyWindows(ctx, s.o.Time/2, rule, done)
			}
			return err
		})
	}
	return tallies, group.Wait()
}

// rule says how long a workload runs. A node's cleaner works on the data of earlier workloads until the
// journal has wrapped, so the rate of writes can be level for a while and then change.
func (s *site) rule(w workload) steadyRule {
	var bytes int64
	switch {
	case s.peer != "" || !w.pattern.Writes() || w.mode == besideBulk || w.key == bulkNeighbour.key:
	case w.mode == commit:
		bytes = s.o.Size / 24
	case w.large() && w.mode != rewrite:
		bytes = s.o.Size
	default:
		bytes = s.o.Size / 3
	}
	return steadyRule{minOperations: uint64(bytes) / uint64(w.block), maxWindows: cmp.Or(s.o.maxWindows, maxWindows)}
}

func (j job) tallyPass(ctx context.Context) (tally, error) {
	before := readTicks()
	r, err := j.run(ctx)
	if err != nil {
		return tally{}, err
	}
	t := tally{measured: wholeRun(r), operations: r.Operations, clientCPU: r.CPU}
	t.measured.ticks = readTicks().since(before)
	return t, nil
}

func (j job) tallyWindows(ctx context.Context, interval time.Duration, rule steadyRule, done func([]window) bool) (tally, error) {
	windows, clientCPU, err := j.record(ctx, interval, done)
	measured, steady := rule.judge(windows)
	return tally{measured: measured, unsteady: !steady, operations: merge(windows).operations, clientCPU: clientCPU}, err
}

func wholeRun(r *bench.Result) window {
	return window{operations: r.Operations, elapsed: r.Elapsed, latencies: *r.Histogram}
}
