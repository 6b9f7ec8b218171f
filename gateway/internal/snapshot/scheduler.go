package snapshot

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	// reportAfter keeps a start or a failover from being reported as a failing schedule.
	reportAfter = 30 * time.Second
	// maxSleep bounds how late a step of the wall clock is noticed.
	maxSleep = time.Minute
	// parallelRuns spreads the work of schedules that are due at the same time.
	parallelRuns = 16
)

// Scheduler runs snapshot schedules. What is due follows from the snapshots that exist, so any node
// can take a schedule over.
type Scheduler struct {
	// Assigned returns the schedules of this node, and a channel that closes when they may differ.
	Assigned func() ([]catalog.Schedule, <-chan struct{})
	// Connect returns the current owners of volumes.
	Connect func([]uuid.UUID) (g Group, release func(), err error)
	Event   func(severity, kind string, volume uuid.UUID, text string)

	mu   sync.Mutex // guards jobs
	jobs map[string]*job
}

type job struct {
	catalog.Schedule
	cancel  context.CancelFunc
	failure atomic.Pointer[error] // the last one, once it has lasted for reportAfter
}

// Run keeps a job for each assigned schedule, until ctx ends.
func (s *Scheduler) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for slots := make(chan struct{}, parallelRuns); ; {
		schedules, changed := s.Assigned()
		s.assign(schedules, func(j *job) {
			ctx, cancel := context.WithCancel(ctx)
			j.cancel = cancel
			running.Go(func() { s.follow(ctx, j, slots) })
		})
		_ = backoff.Sleep(ctx, 100*time.Millisecond) // changes come in bursts
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (s *Scheduler) assign(schedules []catalog.Schedule, start func(*job)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.jobs
	s.jobs = make(map[string]*job, len(schedules))
	for _, x := range schedules {
		j := old[x.Name]
		if j != nil && j.Equal(x) {
			delete(old, x.Name)
		} else {
			j = &job{Schedule: x}
			start(j)
		}
		s.jobs[x.Name] = j
	}
	for _, j := range old {
		j.cancel()
	}
}

// Failing reports for each schedule of this node whether it is failing.
func (s *Scheduler) Failing() map[string]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make(map[string]bool, len(s.jobs))
	for name, j := range s.jobs {
		out[name] = j.failure.Load() != nil
	}
	return out
}

// Errors returns the last error of each failing schedule of this node, or nil.
func (s *Scheduler) Errors() (out map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, j := range s.jobs {
		if err := j.failure.Load(); err != nil {
			if out == nil {
				out = map[string]string{}
			}
			out[name] = (*err).Error()
		}
	}
	return out
}

// follow runs a schedule once in every period, with retries.
func (s *Scheduler) follow(ctx context.Context, j *job, slots chan struct{}) {
	var failedAt time.Time
	for pause := backoff.New(time.Second, min(j.Every, maxSleep)); ctx.Err() == nil; {
		slots <- struct{}{}
		now := time.Now()
		err := s.runOnce(ctx, j.Schedule, now)
		<-slots
		if err != nil {
			if failedAt = cmp.Or(failedAt, now); time.Since(failedAt) >= reportAfter && ctx.Err() == nil && j.failure.Swap(&err) == nil {
				s.Event("error", "schedule_failing", j.Volumes[0], fmt.Sprintf("snapshot schedule %s is failing: %v", j.Name, err))
			}
			_ = pause.Wait(ctx) // the loop checks ctx
			continue
		}
		if j.failure.Swap(nil) != nil {
			s.Event("info", "schedule_works", j.Volumes[0], fmt.Sprintf("snapshot schedule %s works again", j.Name))
		}
		pause.Reset()
		failedAt = time.Time{}
		for start, end := j.Period(now); time.Since(start) >= 0 && time.Until(end) > 0; {
			if backoff.Sleep(ctx, min(time.Until(end), maxSleep)) != nil {
				return
			}
		}
	}
}

// nameAt names a scheduled snapshot. Names sort by time, and unlike the owners' timestamps they
// come from one clock.
func nameAt(x catalog.Schedule, t time.Time) string {
	return x.Name + t.UTC().Format("-20060102T150405Z")
}

// runOnce takes the snapshots of the current period unless every volume has one, and prunes.
func (s *Scheduler) runOnce(ctx context.Context, x catalog.Schedule, now time.Time) error {
	g, release, err := s.Connect(x.Volumes)
	if err != nil {
		return err
	}
	defer release()
	lists, err := g.list(ctx)
	if err != nil {
		return err
	}
	start, end := x.Period(now)
	current := func(s api.Snapshot) bool {
		return s.Schedule == x.Name && s.Name >= nameAt(x, start) && s.Name < nameAt(x, end)
	}
	if slices.ContainsFunc(lists, func(all []api.Snapshot) bool { return !slices.ContainsFunc(all, current) }) {
		if _, err := g.Take(ctx, nameAt(x, now), x.Name); err != nil {
			// Pruning may remove the cause, such as the snapshot limit or a lack of space.
			_ = g.prune(ctx, x, upToLastGroup(lists, x.Name)) // the retry repeats it
			return err
		}
	}
	return g.prune(ctx, x, func(api.Snapshot) bool { return true })
}

// upToLastGroup accepts a schedule's snapshots up to its latest complete group. Later ones are the
// leftovers of failures, which must not displace complete groups. A volume that has no snapshot of
// the schedule may have just joined it, and is not considered.
func upToLastGroup(lists [][]api.Snapshot, schedule string) func(api.Snapshot) bool {
	volumes, holders := 0, map[string]int{}
	for _, all := range lists {
		own := slices.DeleteFunc(slices.Clone(all), func(s api.Snapshot) bool { return s.Schedule != schedule })
		volumes += min(1, len(own))
		for _, s := range own {
			holders[s.Name]++
		}
	}
	last := ""
	for name, n := range holders {
		if n == volumes {
			last = max(last, name)
		}
	}
	return func(s api.Snapshot) bool { return s.Name <= last }
}

// prune deletes those of the schedule's own snapshots that count, except the newest and those that
// are mapped. One that cannot be deleted does not keep the others.
func (g Group) prune(ctx context.Context, x catalog.Schedule, counts func(api.Snapshot) bool) error {
	_, err := each(ctx, g, func(ctx context.Context, m Member) (any, error) {
		all, err := m.Owner.Snapshots(ctx, m.Volume)
		if err != nil {
			return nil, err
		}
		own := slices.DeleteFunc(all, func(s api.Snapshot) bool { return s.Schedule != x.Name || s.Deleted || !counts(s) })
		for _, s := range own[:max(0, len(own)-x.Keep)] {
			if len(s.Mappings) == 0 && ctx.Err() == nil {
				err = cmp.Or(err, m.Owner.DeleteSnapshot(ctx, m.Volume, s.UUID))
			}
		}
		return nil, cmp.Or(err, ctx.Err())
	})
	return err
}
