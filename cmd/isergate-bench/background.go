package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// This file waits for background work, so that it is charged to the workload that caused it.

const (
	// idleCycleDelay is a little more than the time from a volume's last upload to its idle cycle of collection.
	idleCycleDelay = 12 * time.Second
	// nextCycleDelay is a little more than the pause between two cycles.
	nextCycleDelay = 1500 * time.Millisecond
)

// finish waits until a job's writes are uploaded, collected and on the disk.
func (s *site) finish(ctx context.Context, j job) error {
	if !j.pattern.Writes() {
		return nil
	}
	if err := s.quiesce(ctx, j); err != nil {
		return err
	}
	if !s.o.canAge() {
		return nil
	}
	due := time.Now()
	if j.leavesSparseObjects() {
		due = due.Add(idleCycleDelay)
	}
	if err := s.await(ctx, "collection", due); err != nil {
		return err
	}
	if err := s.rest(ctx); err != nil {
		return err
	}
	return s.quiesce(ctx, j)
}

// awaitDefragmentation lets a round pass that would fall into the next workload. Rounds begin ten
// minutes after the writes that they serve, so only a long visit of a site meets one.
func (s *site) awaitDefragmentation(ctx context.Context) error {
	if !s.o.canAge() {
		return nil
	}
	if err := s.await(ctx, "defragmentation", time.Now().Add(time.Minute)); err != nil {
		return err
	}
	return s.await(ctx, "collection", time.Now())
}

// await waits until no node has a job of this name that runs, or is due by the given time or very soon.
func (s *site) await(ctx context.Context, name string, due time.Time) error {
	err := poll(ctx, waitPatience, func() (bool, error) {
		for _, g := range s.nodes {
			jobs, err := g.client.NodeJobs(ctx)
			if err != nil {
				return false, err
			}
			if pending(jobs, name, due, time.Now()) {
				time.Sleep(500 * time.Millisecond) // a listing costs CPU that the workload is charged with
				return false, nil
			}
		}
		return true, nil
	})
	if err != nil {
		return fmt.Errorf("wait for the end of %s: %w", name, err)
	}
	return nil
}

func pending(jobs []api.Job, name string, due, now time.Time) bool {
	return slices.ContainsFunc(jobs, func(j api.Job) bool {
		if j.Name != name {
			return false
		}
		if !j.RunningSince.IsZero() {
			return true
		}
		soon := j.NextRun.Before(due) || j.NextRun.Before(now.Add(nextCycleDelay))
		return soon && !j.NextRun.IsZero()
	})
}

// rest waits, at most for -time, until the servers use less than a quarter of a core. That covers work
// which is no job, such as the cleaning of a cache or a peer's compaction.
func (s *site) rest(ctx context.Context) error {
	const interval = 200 * time.Millisecond
	var last time.Duration
	for end := time.Now().Add(s.o.Time); time.Now().Before(end) && ctx.Err() == nil; time.Sleep(interval) {
		used, err := s.cpu()
		if err != nil || used-last < interval/4 {
			return err
		}
		last = used
	}
	return ctx.Err()
}
