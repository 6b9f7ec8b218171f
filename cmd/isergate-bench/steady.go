package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"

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
		usual := w.targets
		if h.o.allPublished {
			usual = w.published()
		} else if usual == nil && h.o.Cases != "" {
			usual = w.onRequest
		}
		names := h.o.selectedTargets(usual)
		for _, t := range c.targets {
			if h.o.Cases == "" && !h.o.allPublished && !t.usually(w) {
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
		samples := len(h.report.series(x.workload, x.target.name).Samples)
		switch {
		case samples >= rounds:
		case samples > 0 && x.workload.failsOver(): // its figure is a count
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
	if err := s.writeData(ctx); err != nil {
		return err
	}
	for _, x := range s.due(s.setup, rounds) {
		measure := s.measure
		if x.workload.mode == pause {
			measure = s.measurePause
		} else if x.workload.failsOver() {
			measure = s.measureFailover
		}
		if err := measure(ctx, x); err != nil {
			return fmt.Errorf("%s on %s: %w", x.workload.key, x.target.name, err)
		}
	}
	return nil
}
