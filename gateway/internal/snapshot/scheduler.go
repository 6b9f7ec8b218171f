package snapshot

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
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
	// parallelRuns bounds the work of schedules that are due at the same time.
	parallelRuns = 16
	// batchPause separates the batches of a backlog of deletions.
	batchPause = 100 * time.Millisecond
	// selectionDelay lets a new clone get its labels, which may exclude it, before its first snapshot.
	selectionDelay = 5 * time.Second
)

// Scheduler runs snapshot schedules. What is due follows from the snapshots that exist, so any node
// can take a schedule over.
type Scheduler struct {
	// Assigned returns the schedules of this node, and a channel that closes when they may differ.
	// One with a selection appears once for each volume.
	Assigned func() ([]catalog.Schedule, <-chan struct{})
	// Confirm fails unless the schedule is as the cluster has last committed it.
	Confirm func(catalog.Schedule) error
	// Group returns volumes with their owners.
	Group func([]uuid.UUID) Group
	// ExtendHistory gives a volume of this node at least that much history.
	ExtendHistory func(context.Context, uuid.UUID, time.Duration) error
	Event         func(severity, kind string, volume uuid.UUID, text string)
	Now           func() time.Time // the wall clock
	// Earliest, if set, replaces Now in deciding that spared snapshots may expire.
	Earliest func() time.Time
	// WholePeriods is that of retention.Rule. A deletion delay needs it, because a token can make a
	// schedule repeat a period's snapshots.
	WholePeriods bool

	mu   sync.Mutex // guards jobs and their failures
	jobs map[jobKey]*job
}

type jobKey struct {
	schedule string
	volume   uuid.UUID // the first
}

type job struct {
	catalog.Schedule
	cancel  context.CancelFunc
	failure error // the last one, once it has lasted for reportAfter
	decided bool  // it has succeeded or reported a failure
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
	s.jobs = make(map[jobKey]*job, len(schedules))
	for _, x := range schedules {
		key := jobKey{x.Name, x.Volumes[0]}
		j := old[key]
		if j != nil && j.Equal(x) && j.Spared == x.Spared {
			delete(old, key)
		} else {
			j = &job{Schedule: x}
			start(j)
		}
		s.jobs[key] = j
	}
	for _, j := range old {
		j.cancel()
	}
}

// Failing reports for each schedule of this node whether it is failing.
func (s *Scheduler) Failing() map[string]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := map[string]bool{}
	for _, j := range s.jobs {
		out[j.Name] = out[j.Name] || j.failure != nil
	}
	return out
}

// Errors returns the last error of each failing schedule of this node, or nil.
func (s *Scheduler) Errors() (out map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, j := range s.jobs {
		if j.failure != nil {
			if out == nil {
				out = map[string]string{}
			}
			out[j.Name] = max(out[j.Name], j.failure.Error()) // the same one each time
		}
	}
	return out
}

// Undecided returns the problem ID of each schedule that is new to this node and has no result yet.
func (s *Scheduler) Undecided() (ids []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, j := range s.jobs {
		if !j.decided {
			ids = append(ids, string(api.ProblemScheduleFailing)+":"+j.Name)
		}
	}
	return ids
}

// setFailure reports whether the job's schedule has thereby begun or ceased to fail on this node.
func (s *Scheduler) setFailure(j *job, err error) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	was := j.failure
	if j.failure, j.decided = err, true; (was == nil) == (err == nil) {
		return false
	}
	for _, other := range s.jobs {
		if other != j && other.Name == j.Name && other.failure != nil {
			return false
		}
	}
	return true
}

// follow takes a snapshot at the start of every period, and prunes a little later, with retries. A
// schedule that is new to this node prunes at once.
func (s *Scheduler) follow(ctx context.Context, j *job, slots chan struct{}) {
	var failedAt time.Time
	spread := j.Name
	if j.Select != nil {
		spread += j.Volumes[0].String()
		_ = backoff.Sleep(ctx, selectionDelay) // the loop checks ctx
	}
	for pause, behind := backoff.New(time.Second, min(cmp.Or(j.Every, maxSleep), maxSleep)), true; ctx.Err() == nil; {
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		began, now := time.Now(), s.Now()
		start, next := j.Period(now)
		prune := true
		if at := start.Add(pruneDelay(spread, next.Sub(start))); !behind && now.Before(at) {
			prune, next = false, at
		}
		more, err := s.runOnce(ctx, j.Schedule, now, prune)
		if j.History != 0 {
			step, cancel := context.WithTimeout(ctx, stepTimeout)
			err = cmp.Or(err, s.ExtendHistory(step, j.Volumes[0], j.History))
			cancel()
		}
		if err != nil && j.Select != nil {
			err = fmt.Errorf("volume %s: %w", j.Volumes[0], err)
		}
		<-slots
		if err != nil {
			if failedAt = cmp.Or(failedAt, began); time.Since(failedAt) >= reportAfter && ctx.Err() == nil && s.setFailure(j, err) {
				s.Event("error", "schedule_failing", j.Volumes[0], fmt.Sprintf("snapshot schedule %s is failing: %v", j.Name, err))
			}
			behind = true
			_ = pause.Wait(ctx) // the loop checks ctx
			continue
		}
		if s.setFailure(j, nil) {
			s.Event("info", "schedule_works", j.Volumes[0], fmt.Sprintf("snapshot schedule %s works again", j.Name))
		}
		pause.Reset()
		if failedAt, behind = (time.Time{}), more; more {
			_ = backoff.Sleep(ctx, batchPause) // likewise
			continue
		}
		for now = s.Now(); !now.Before(start) && now.Before(next); now = s.Now() {
			if backoff.Sleep(ctx, min(next.Sub(now), maxSleep)) != nil {
				return
			}
		}
	}
}

// runOnce takes the snapshots of the current period unless every volume has one, and prunes if
// asked to. It reports whether expired snapshots remain.
func (s *Scheduler) runOnce(ctx context.Context, x catalog.Schedule, now time.Time, prune bool) (more bool, _ error) {
	rule, err := s.rule(x)
	if err != nil {
		return false, err
	}
	g := s.Group(x.Volumes)
	lists, err := g.list(ctx)
	if err != nil {
		return false, err
	}
	h, earliest := historyOf(lists, x.Name), now
	if s.Earliest != nil {
		earliest = s.Earliest()
	}
	if h.due(x, now) {
		taken, err := g.take(ctx, lists, nameAt(x, now), x.Name)
		if err != nil {
			// Pruning may remove the cause, such as the snapshot limit or a lack of space.
			_, _ = s.prune(ctx, g, x, h.upToLastGroup().expired(rule, now).without(x.Spared, earliest)) // the retry repeats it
			return false, err
		}
		for i := range h {
			h[i] = append(h[i], taken[i])
		}
	}
	if !prune {
		return false, nil
	}
	return s.prune(ctx, g, x, h.expired(rule, now).without(x.Spared, earliest))
}

// prune deletes nothing for a schedule that has been replaced, which this node may not know yet.
func (s *Scheduler) prune(ctx context.Context, g Group, x catalog.Schedule, expired history) (more bool, _ error) {
	if !slices.ContainsFunc(expired, func(own []api.Snapshot) bool { return len(own) > 0 }) {
		return false, nil
	}
	if err := s.Confirm(x); err != nil {
		return false, err
	}
	return g.remove(ctx, expired)
}
