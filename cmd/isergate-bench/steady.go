package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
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
		names := w.targets
		if h.o.Targets != "" {
			names = strings.Split(h.o.Targets, ",")
		}
		for _, t := range c.targets {
			if w.key != "" && h.cases.MatchString(w.key) && slices.Contains(names, t.name) {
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
		case c.nodes == 0 && (h.o.NoTgt || !canRunTgt()):
			h.note("tgt was not measured: it needs root and the Debian package tgt.")
		case x.target.fio && !h.hasFio():
			h.note("fio was not run: name a build with libiscsi with -fio.")
		default:
			return false
		}
		return true
	})
}

// steady measures the samples that the report lacks. It continues after a site that fails.
func (h *harness) steady(ctx context.Context) (err error) {
	if h.o.Again {
		for _, c := range slices.Concat(mainSetups, sideSetups) {
			for _, x := range h.cells(c) {
				h.report.forget(x.workload, x.target.name)
			}
		}
	}
	store := sync.OnceValues(h.startStandIn)
	visit := func(c setup, rounds int, shrink int64) {
		if ctx.Err() != nil || len(h.due(c, rounds)) == 0 {
			return
		}
		server, failed := store()
		if failed == nil {
			failed = h.within("s", func(own *harness) error {
				own.o.Journal, own.o.Size = h.o.Journal/shrink, h.o.Size/shrink
				return (&site{harness: own}).visit(ctx, c, rounds, server)
			})
		}
		if failed != nil {
			h.say("%s failed: %v", c.targets[0].name, failed)
			err = errors.Join(err, failed)
		}
	}
	order := slices.Clone(mainSetups)
	for round := range h.o.Rounds {
		for _, c := range order {
			visit(c, round+1, 1)
		}
		slices.Reverse(order)
	}
	for _, c := range sideSetups {
		visit(c, h.o.Rounds, min(2, h.o.Journal/minJournal))
	}
	return cmp.Or(ctx.Err(), err)
}

// visit starts the site, and measures until its cells have rounds samples each. The targets of a
// workload take turns.
func (s *site) visit(ctx context.Context, c setup, rounds int, store *s3test.Server) error {
	s.say("%s: writing %d MiB; load average %s", c.targets[0].name, s.o.Size>>20, loadAverage())
	if _, err := get(ctx, http.DefaultClient, store.Endpoint+emptyPath); err != nil {
		return err
	}
	if err := s.start(ctx, c, store); err != nil {
		return err
	}
	for due := s.due(c, rounds); len(due) > 0; due = s.due(c, rounds) {
		for _, x := range due {
			if x.workload.key != due[0].workload.key {
				break
			}
			if err := s.measure(ctx, x); err != nil {
				return fmt.Errorf("%s on %s: %w", x.workload.key, x.target.name, err)
			}
		}
	}
	return nil
}

// jobs returns the jobs of a cell. The costs are attributed to the last.
func (s *site) jobs(x cell) ([]job, error) {
	j := job{workload: x.workload, portal: s.portals[x.target.node], lun: dataLUN, size: s.o.Size, iser: x.target.iser}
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
	bulk := j
	bulk.workload = bulkNeighbour
	switch quarter := s.o.Size / 4; j.mode {
	case commit, besideBulk:
		j.lun, j.size = commitLUN, commitBytes
	case firstRead:
		j.offset, j.size = 3*quarter, quarter
	case fromMemory:
		j.size = quarter
	}
	if j.mode == besideBulk {
		return []job{j, bulk}, nil
	}
	return []job{j}, nil
}

// prepare puts the data where the job expects it.
func (s *site) prepare(ctx context.Context, j job) (err error) {
	switch {
	case j.mode == firstRead && !s.unread:
		err = s.pass(ctx, bench.Write, j.offset, j.size)
	case j.mode == fromMemory:
		err = s.pass(ctx, bench.Read, j.offset, j.size)
	case j.mode == fromDisk:
		err = errors.Join(s.quiesce(ctx), s.evict())
	case j.mode == skewed: // the cache learns the hot set
		j.duration = s.o.Time / 4
		_, err = j.run(ctx)
	}
	s.unread = false
	return err
}

// measure adds one sample to a cell. First reads take several passes if they run out of new data.
func (s *site) measure(ctx context.Context, x cell) error {
	jobs, err := s.jobs(x)
	if err != nil {
		return err
	}
	length := s.o.Time
	if x.target.fio {
		length /= fioShare
	}
	tallies := make([]tally, len(jobs))
	for left := length; left > length/100; left = length - tallies[0].elapsed {
		if err := s.prepare(ctx, jobs[0]); err != nil {
			return err
		}
		if err := s.runJobs(ctx, x, jobs, left, tallies); err != nil {
			return err
		}
	}
	if err := s.checkOwner(ctx); err != nil {
		return err
	}
	for i, j := range jobs {
		m := tallies[i].sample(j.block)
		s.report.add(j.workload, x.target.name, m, tallies[i].serial)
		s.say("%-34s %-12s %6.0f/s %5.0f MB/s  p99 %8s  CPU %.1f µs, client %.1f  per byte: written %.2f, read %.2f, downloaded %.2f",
			j.name, x.target.name, m.PerSecond, m.MBPerSecond, micro(m.P99), m.CPUPerOp, m.ClientCPUPerOp, m.DiskWritten, m.DiskRead, m.Downloaded)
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
	if profiled > 0 && last.operations == 0 && !x.target.fio {
		background.Go(func() (err error) {
			serial, err = s.profile(ctx, x.workload.key+"."+x.target.name, profiled)
			return err
		})
	}
	for i, j := range jobs {
		s.seed++
		j.duration, j.seed = d, s.seed
		clients.Go(func() error {
			if x.target.fio {
				return tallies[i].add(j.runFio(ctx, s.o.Fio))
			}
			return tallies[i].add(j.run(ctx))
		})
	}
	err = clients.Wait()
	done.Store(true)
	if err := errors.Join(err, background.Wait()); err != nil {
		return err
	}
	if serial != nil {
		last.setSerial(serial, profiled)
	}
	if x.workload.pattern.Writes() {
		if err := s.quiesce(ctx); err != nil {
			return err
		}
	}
	after, err := s.costs(ctx)
	for i := range after {
		last.costs[i] += after[i] - before[i]
	}
	return err
}
