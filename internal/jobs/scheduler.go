package jobs

import (
	"cmp"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
)

// Scheduler holds the jobs of one node. The zero value is ready for use; set its fields before the
// first term begins. A job that is not due has no goroutine. The scheduler does not limit how many
// run, because they may wait for each other.
type Scheduler struct {
	Logger *slog.Logger
	// Excuse reports whether a failure is the symptom of a known outage. It must not call
	// Task.Record.
	Excuse func(Name, Subject, error) bool

	mu      sync.Mutex // guards the sets, and the state of all terms and entries
	listed  map[*entry]bool
	failing map[*entry]bool // with a lasting failure
}

// All returns the status of each named job, ordered by name and subject.
func (s *Scheduler) All() []Status { return s.statuses(&s.listed) }

// Failing is All for the lasting failures. Its cost does not depend on the other jobs.
func (s *Scheduler) Failing() []Status { return s.statuses(&s.failing) }

func (s *Scheduler) statuses(set *map[*entry]bool) []Status {
	s.mu.Lock()
	all := make([]Status, 0, len(*set))
	for e := range *set {
		all = append(all, e.status)
	}
	s.mu.Unlock()
	slices.SortFunc(all, func(a, b Status) int {
		x, y := a.Subject, b.Subject
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(x.Volume, y.Volume), cmp.Compare(x.Mirror, y.Mirror), cmp.Compare(x.Bucket, y.Bucket), cmp.Compare(x.Schedule, y.Schedule))
	})
	return all
}

// entry is a job in one term.
type entry struct {
	Job
	term *Term
	task *Task
	once bool          // it is removed after its first success
	lock chan struct{} // held during Next, Run and Task.Do, and for good after the term

	recording sync.Mutex // orders the outcomes, and their calls of Changed

	// Guarded by Scheduler.mu.
	status    Status
	timer     *time.Timer
	polling   bool      // a goroutine is in poll
	woken     bool      // since it last asked when the job is due
	due       time.Time // by Period
	rested    time.Time // by MinPause
	retry     backoff.Backoff
	retryAt   time.Time
	unexcused time.Time // since when the failures have had no excuse
}

// wake has a goroutine ask whether the job is due.
func (e *entry) wake() {
	s := e.term.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.woken = true; !e.polling && e.term.ctx.Err() == nil {
		e.polling = true
		go e.poll()
	}
}

// poll runs the job while it is due, and then sets its timer. It releases the lock after each step,
// so that a busy job cannot starve Task.Do.
func (e *entry) poll() {
	for again := true; again; <-e.lock {
		select {
		case e.lock <- struct{}{}:
			again = e.term.ctx.Err() == nil && e.step()
		case <-e.term.ctx.Done():
			return
		}
	}
}

// step reports whether poll must go on.
func (e *entry) step() bool {
	s, now := e.term.s, time.Now()
	at := e.next(now)
	s.mu.Lock()
	if at.IsZero() || at.After(now) {
		defer s.mu.Unlock()
		if e.status.Next, e.polling = at, e.woken; at.IsZero() {
			e.timer.Stop()
		} else {
			e.timer.Reset(at.Sub(now))
		}
		return e.polling
	}
	e.status.Started, e.status.Next = now, time.Time{}
	s.mu.Unlock()

	e.task.raised.Store(false)
	if e.run(now) == nil && e.once {
		s.mu.Lock()
		defer s.mu.Unlock()
		e.removeLocked()
		return false
	}
	return true
}

// next returns when the job is due, or zero.
func (e *entry) next(now time.Time) time.Time {
	s := e.term.s
	s.mu.Lock()
	e.woken = false
	at, failed, notBefore := e.due, e.status.Err != nil, latest(e.rested, e.retryAt)
	s.mu.Unlock()
	if e.Next != nil {
		at = e.Next(now)
	} else if failed {
		at = now
	}
	if e.task.raised.Load() {
		at = now
	}
	if !at.IsZero() {
		return latest(at, notBefore)
	}
	if failed {
		e.record(nil, false)
	}
	return at
}

func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

func (e *entry) run(started time.Time) error {
	s := e.term.s
	if e.Name != "" && !Kinds[e.Name].Long {
		var overdue *time.Timer
		e.recording.Lock()
		overdue = time.AfterFunc(RunLimit, func() {
			e.recording.Lock()
			defer e.recording.Unlock()
			if e.current().Started.Equal(started) {
				e.recordLocked(ErrOverdue, false)
				overdue.Reset(RunLimit) // an excuse may end
			}
		})
		e.recording.Unlock()
		defer overdue.Stop()
	}
	err := e.Run(e.term.ctx)
	e.recording.Lock()
	defer e.recording.Unlock()
	e.recordLocked(err, true) // first, so that the job stays undecided until then
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	e.status.Started, e.rested = time.Time{}, now.Add(e.MinPause)
	if e.Period > 0 {
		e.due = now.Add(e.Period)
	}
	return err
}

func (e *entry) current() Status {
	e.term.s.mu.Lock()
	defer e.term.s.mu.Unlock()
	return e.status
}

func (e *entry) removeLocked() {
	e.timer.Stop()
	delete(e.term.entries, e)
	delete(e.term.s.listed, e)
	delete(e.term.s.failing, e)
}
