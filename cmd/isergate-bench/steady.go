package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/iser/initiator/bench"
	"github.com/isergate/isergate/objectstore/s3test"
)

// cell is one workload on one target.
type cell struct {
	workload workload
	target   target
}

// cells returns what the options select of a setup, in the order of measurement.
func (h *harness) cells(c setup) (cells []cell) {
	for _, w := range workloads {
		names := h.o.selectedTargets(w.targets)
		for _, t := range c.targets {
			if h.o.Cases == "" && t.inTables() && !slices.Contains(w.targets, t.name) {
				continue
			}
			if w.fits(c, t) && h.cases.MatchString(w.key) && slices.Contains(names, t.name) {
				cells = append(cells, cell{w, t})
			}
		}
	}
	return cells
}

// due returns the cells that can be measured here and have fewer than rounds samples.
func (h *harness) due(c setup, rounds int) []cell {
	return slices.DeleteFunc(h.cells(c), func(x cell) bool {
		switch {
		case len(h.report.series(x.workload, x.target.name).Samples) >= rounds:
		case c.released && h.o.Against == "":
			h.note("The last release was not measured: name its binary with -against.")
		case c.peer == peerTgt && (h.o.NoTgt || !canRunTgt()):
			h.note("tgt was not measured: it needs root and the Debian package tgt.")
		case c.peer == peerCeph && !h.hasCeph():
			h.note("Ceph was not measured: it needs ceph-mon, ceph-osd, ceph-common, and a fio with the rbd and libiscsi engines.")
		default:
			return false
		}
		return true
	})
}

// steady measures the samples that the report lacks. It continues after a site that fails.
func (h *harness) steady(ctx context.Context) (err error) {
	if h.o.Fio == "" {
		h.note("isergate's own initiator ran all workloads: name a fio with the libiscsi engine with -fio.")
	}
	if h.o.Again {
		for _, c := range setups {
			for _, x := range h.cells(c) {
				h.report.forget(x.workload, x.target.name)
			}
		}
	}
	store := sync.OnceValues(h.startStandIn)
	visit := func(c setup, rounds int) {
		if ctx.Err() != nil || len(h.due(c, rounds)) == 0 {
			return
		}
		server, failed := store()
		if failed == nil {
			failed = h.within("s", func(own *harness) error {
				return (&site{harness: own, setup: c}).visit(ctx, rounds, server)
			})
		}
		if failed != nil {
			h.say("%s failed: %v", c.targets[0].name, failed)
			err = errors.Join(err, failed)
		}
	}
	order := slices.Clone(setups)
	for round := range h.o.Rounds {
		for _, c := range order {
			visit(c, round+1)
		}
		slices.Reverse(order)
	}
	return cmp.Or(ctx.Err(), err)
}

// visit starts the site, and adds a sample to each cell that has fewer than rounds.
func (s *site) visit(ctx context.Context, rounds int, store *s3test.Server) error {
	s.say("%s: starting; load average %s", s.targets[0].name, loadAverage())
	if _, err := get(ctx, http.DefaultClient, store.Endpoint+emptyPath); err != nil {
		return err
	}
	if err := s.start(ctx, store); err != nil {
		return err
	}
	s.say("writing %d MiB", s.dataBytes()>>20)
	if err := s.fill(ctx); err != nil {
		return err
	}
	for _, x := range s.due(s.setup, rounds) {
		measure := s.measure
		if x.workload.mode == pause {
			measure = s.measurePause
		}
		if err := measure(ctx, x); err != nil {
			return fmt.Errorf("%s on %s: %w", x.workload.key, x.target.name, err)
		}
	}
	return nil
}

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
		j.offset, j.size = 3*quarter, quarter
	case fromMemory:
		j.size = quarter
	}
	return []job{j}, nil
}

// prepare ages the data if necessary, and puts it where the job expects it.
func (s *site) prepare(ctx context.Context, j job) (err error) {
	if !s.aged {
		if err := s.age(ctx); err != nil {
			return err
		}
		s.aged = true
	}
	switch j.mode {
	case firstRead:
		err = s.pass(ctx, bench.Write, j.offset, j.size)
	case fromMemory:
		err = s.pass(ctx, bench.Read, j.offset, j.size)
	case fromDisk:
		err = errors.Join(s.quiesce(ctx, j), s.evict())
	case skewed: // the cache learns the hot set
		j.duration = s.o.Time / 4
		_, err = j.run(ctx)
	}
	return err
}

// measure adds one sample to a cell. First reads take several passes if they run out of new data.
func (s *site) measure(ctx context.Context, x cell) error {
	jobs, err := s.jobs(x)
	if err != nil {
		return err
	}
	length := s.o.Time
	var fill float64
	tallies := make([]tally, len(jobs))
	for left := length; left > length/10; left = length - tallies[0].elapsed {
		if err := s.prepare(ctx, jobs[0]); err != nil {
			return err
		}
		if fill, err = s.lowestFill(ctx); err != nil {
			return err
		}
		if err := s.runJobs(ctx, x, jobs, left, tallies); err != nil {
			return err
		}
	}
	if err := s.checkPlacement(ctx); err != nil {
		return err
	}
	for i, j := range jobs {
		m := tallies[i].sample(j.block)
		m.CacheFill = fill
		if j.pattern == bench.Write && !j.commits() {
			s.aged = false
		}
		s.report.add(j.workload, x.target.name, m, tallies[i].serial)
		s.say("%-34s %-13s %6.0f/s %5.0f MB/s  p99 %8s  CPU %.1f µs, client %.1f  per byte: written %.2f, read %.2f, downloaded %.2f  cache %.0f%%",
			j.name, x.target.name, m.PerSecond, m.MBPerSecond, micro(m.P99), m.CPUPerOp, m.ClientCPUPerOp, m.DiskWritten, m.DiskRead, m.Downloaded, 100*fill)
	}
	return s.save()
}

// runJobs runs the jobs at once, and adds the results to their tallies.
func (s *site) runJobs(ctx context.Context, x cell, jobs []job, d time.Duration, tallies []tally) error {
	last := &tallies[len(jobs)-1]
	before, err := s.costs(ctx)
	if err != nil {
		return err
	}
	var clients, background errgroup.Group
	var done atomic.Bool
	if x.workload.mode == fromDisk {
		background.Go(func() (err error) {
			for ; err == nil && !done.Load(); time.Sleep(100 * time.Millisecond) {
				err = s.evict()
			}
			return err
		})
	}
	profiled := d.Truncate(time.Second)
	if x.workload.mode == firstRead { // a pass can end early
		profiled = min(profiled, 2*time.Second)
	}
	var serial map[string]time.Duration
	wanted := s.o.Profile != "" || s.copies == 1 || x.target.name == forwarded // see serialTable
	if wanted && profiled > 0 && last.operations == 0 {
		background.Go(func() (err error) {
			serial, err = s.profile(ctx, x.workload.key+"."+x.target.name, profiled)
			return err
		})
	}
	began := time.Now()
	for i, j := range jobs {
		s.seed++
		j.duration, j.seed = d, s.seed
		clients.Go(func() error { return tallies[i].add(j.run(ctx)) })
	}
	err = clients.Wait()
	idle := time.Since(began) - last.elapsed // of a first pass, mostly while fio starts
	done.Store(true)
	if err := errors.Join(err, background.Wait()); err != nil {
		return err
	}
	if serial != nil {
		last.setSerial(serial, max(profiled-idle, profiled/2))
	}
	if x.workload.pattern.Writes() {
		if err := s.quiesce(ctx, jobs[len(jobs)-1]); err != nil {
			return err
		}
	}
	used, err := s.cpu() // without the scrape that follows
	if err != nil {
		return err
	}
	after, err := s.costs(ctx)
	after[cpuMicros] = micros(used)
	for i := range after {
		last.costs[i] += after[i] - before[i]
	}
	return err
}
