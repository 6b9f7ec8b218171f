package work

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
)

// Task is the handle of a job, and outlasts terms. The zero value is ready for use. Its methods may
// be called concurrently, and Wake with any lock held.
type Task struct {
	mu      sync.Mutex
	entry   *entry        // nil between terms
	changed chan struct{} // closed when entry changes; nil until needed
}

func (t *Task) set(e *entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.entry = e
	if t.changed != nil {
		close(t.changed)
		t.changed = nil
	}
}

func (t *Task) watch() (*entry, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.changed == nil {
		t.changed = make(chan struct{})
	}
	return t.entry, t.changed
}

// Wake has the scheduler call the job's Next soon. Between terms it does nothing.
func (t *Task) Wake() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.entry != nil {
		t.entry.wake()
	}
}

// Do calls f in place of the job, with a context that also ends with the term. It waits for a term,
// and for a running job. Meanwhile it calls ready about once a second, and returns its error.
func (t *Task) Do(ctx context.Context, ready func() error, f func(context.Context) error) error {
	for {
		e, changed := t.watch()
		if err := ready(); err != nil {
			return err
		}
		var lock chan struct{}
		if e != nil && e.term.ctx.Err() == nil {
			lock = e.lock
		}
		select {
		case lock <- struct{}{}:
			if e.term.ctx.Err() == nil {
				return e.do(ctx, f)
			}
			e.release()
		case <-changed:
		case <-time.After(time.Second):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// do runs f and releases the entry's lock.
func (e *entry) do(ctx context.Context, f func(context.Context) error) error {
	defer e.release()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(e.term.ctx, cancel)()
	return f(ctx)
}

// NoJob is the job of a task that only serves calls of Do.
type NoJob struct{}

// Next implements Job.
func (NoJob) Next(time.Time) time.Time { return time.Time{} }

// Run implements Job.
func (NoJob) Run(context.Context) {}

// Trigger is a task whose job runs on request. The zero value is ready for use.
type Trigger struct {
	Task
	raised atomic.Bool
}

// Raise asks for one more run, in this term or the next.
func (t *Trigger) Raise() {
	t.raised.Store(true)
	t.Wake()
}

// OnRaise adds a job that calls run after trigger is raised. A failure delays the next run.
func (t *Term) OnRaise(trigger *Trigger, run func(context.Context) error) {
	t.Add(&trigger.Task, &triggered{raised: &trigger.raised, run: run, retry: backoff.New(RetryFirst, time.Minute), notBefore: time.Now()})
}

type triggered struct {
	raised    *atomic.Bool
	run       func(context.Context) error
	retry     backoff.Backoff
	notBefore time.Time
}

func (j *triggered) Next(time.Time) time.Time {
	if j.raised.Load() {
		return j.notBefore
	}
	return time.Time{}
}

func (j *triggered) Run(ctx context.Context) {
	j.raised.Store(false)
	if j.run(ctx) == nil {
		j.retry.Reset()
	} else {
		j.notBefore = time.Now().Add(j.retry.Next())
	}
}
