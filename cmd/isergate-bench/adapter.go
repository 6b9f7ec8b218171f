package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/isergate/isergate/internal/adaptertest"
)

// memoryDir is a tmpfs.
const memoryDir = "/dev/shm"

// adapter measures the samples of the adapter part that the report lacks. It continues after a site that fails.
func (h *harness) adapter(ctx context.Context) error {
	if os.Geteuid() != 0 {
		return errors.New("the adapter part needs root, for its namespaces and for tgtd")
	}
	for _, program := range []string{h.o.Isergate, h.o.Against} {
		if program != "" && !strings.Contains(output(program, "version"), "verbs") {
			return fmt.Errorf(`%s cannot use RDMA adapters: build it with "make build-verbs" or ".ci/release COMMIT verbs"`, program)
		}
	}
	cores, err := divideCores()
	if err != nil {
		return err
	}
	library, err := adaptertest.Build(ctx, h.dir)
	if err != nil {
		return err
	}
	targets := h.runnableAdapterTargets()
	if h.o.Again {
		for _, l := range h.selectedAdapterLoads() {
			for _, target := range targets {
				h.report.forget(l.workload, target)
			}
		}
	}
	var failures error
	for round := 1; round <= h.o.Rounds; round++ {
		for _, where := range []storage{onDisk, inMemory, threeInMemory} {
			for _, target := range targets {
				s := &adapterSite{target: target, storage: where, library: library, cores: cores}
				if err := h.visitAdapterSite(ctx, s, round); err != nil {
					h.say("%s failed: %v", target, err)
					failures = errors.Join(failures, err)
				}
			}
		}
		slices.Reverse(targets)
	}
	return cmp.Or(ctx.Err(), failures)
}

// runnableAdapterTargets returns the selected targets that can run here, and notes the others.
func (h *harness) runnableAdapterTargets() (targets []string) {
	for _, target := range adapterTargets {
		switch {
		case !slices.Contains(h.o.selectedTargets(adapterTargets), target):
		case target == release && h.o.Against == "":
			h.note("The last release was not measured: name its binary with -against.")
		case isTgt(target) && !canRunTgt():
			h.note("tgt was not measured: it needs root and the Debian package tgt.")
		default:
			targets = append(targets, target)
		}
	}
	return targets
}

func (h *harness) selectedAdapterLoads() []adapterLoad {
	return slices.DeleteFunc(slices.Clone(adapterLoads), func(l adapterLoad) bool { return !h.cases.MatchString(l.key) })
}

// visitAdapterSite starts a site, and adds a sample to each of its loads that has fewer than rounds.
func (h *harness) visitAdapterSite(ctx context.Context, s *adapterSite, rounds int) error {
	loads := slices.DeleteFunc(h.selectedAdapterLoads(), func(l adapterLoad) bool {
		return l.storage(s.target) != s.storage || len(h.report.series(l.workload, s.target).Samples) >= rounds
	})
	impossible := isTgt(s.target) && s.storage == threeInMemory
	if impossible || len(loads) == 0 || ctx.Err() != nil {
		return nil
	}
	parent := *h
	if s.storage != onDisk {
		parent.dir = memoryDir
	}
	return parent.within("isb-", func(own *harness) error {
		own.say("%s: starting round %d; load average %s", s.target, rounds, loadAverage())
		if err := s.start(ctx, own, loads); err != nil {
			return fmt.Errorf("start %s: %w", s.target, err)
		}
		for _, l := range loads {
			if err := s.measure(ctx, l); err != nil {
				return fmt.Errorf("%s on %s: %w", l.key, s.target, err)
			}
		}
		return nil
	})
}
