package main

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"
)

// profile runs a cell's jobs once more, and saves a CPU profile of each node. Profiling slows the
// nodes, so this run gives no sample.
func (s *site) profile(ctx context.Context, x cell, jobs []job) error {
	if err := s.prepare(ctx, jobs[0]); err != nil {
		return err
	}
	length := max(time.Second, s.o.Time.Truncate(time.Second))
	group, running := errgroup.WithContext(ctx)
	for i, g := range s.nodes {
		url := fmt.Sprintf("http://%s/debug/pprof/profile?seconds=%.0f", g.pprof, length.Seconds())
		file := filepath.Join(s.o.Profile, fmt.Sprintf("%s.%s.%d.cpu", x.workload.key, x.target.name, i+1))
		group.Go(func() error { return fetch(running, url, file) })
	}
	for _, j := range jobs {
		s.seed++
		j.duration, j.seed = length, s.seed
		group.Go(func() error { return j.complete(running) })
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return s.finish(ctx, jobs[len(jobs)-1])
}
