package main

import (
	"context"
	"fmt"
	"net/http"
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
	group, running := errgroup.WithContext(ctx)
	length := s.startProfiles(running, group, x.workload.key+"."+x.target.name)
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

// profileLoad is profile for the adapter part. It does nothing without -profile.
func (s *adapterSite) profileLoad(ctx context.Context, l adapterLoad) error {
	if s.o.Profile == "" || s.nodes == nil {
		return nil
	}
	group, running := errgroup.WithContext(ctx)
	end := time.Now().Add(s.startProfiles(running, group, l.key+"."+s.target))
	group.Go(func() (err error) {
		for l.access != idleSession && err == nil && time.Now().Before(end) {
			_, err = s.runWindow(running, l)
		}
		return err
	})
	if err := group.Wait(); err != nil {
		return err
	}
	return s.drain(ctx)
}

// startProfiles profiles each node in the group, and returns how long that takes.
func (s *site) startProfiles(ctx context.Context, group *errgroup.Group, name string) time.Duration {
	length := max(time.Second, s.o.Time.Truncate(time.Second))
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: s.launcher.dial}}
	for i, g := range s.nodes {
		url := fmt.Sprintf("http://%s/debug/pprof/profile?seconds=%.0f", g.pprof, length.Seconds())
		file := filepath.Join(s.o.Profile, fmt.Sprintf("%s.%d.cpu", name, i+1))
		group.Go(func() error { return fetch(ctx, client, url, file) })
	}
	return length
}
