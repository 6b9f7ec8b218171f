package jobs

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Task is the handle of a job, and outlasts terms. The zero value is ready for use. Its methods may
// be called concurrently, and all but Do and Record with any lock held.
type Task struct {
	raised atomic.Bool

	mu      sync.Mutex
	entry   *entry        // nil between terms
	changed chan struct{} // closed when entry changes; nil until needed
}

func (t *Task) setLocked(e *entry) {
	t.entry = e
	if t.changed != nil {
		close(t.changed)
		t.changed = nil
	}
}

func (t *Task) disconnect(e *entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.entry == e {
		t.setLocked(nil)
	}
}

func (t *Task) load() *entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.entry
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
	if e := t.load(); e != nil {
		e.wake()
	}
}

// Raise asks for one more run, in this term or the next. A job that has failed waits for its retry.
func (t *Task) Raise() {
	t.raised.Store(true)
	t.Wake()
}

// Retry is Raise, and also ends the delay after a failure, because its cause may be gone.
func (t *Task) Retry() {
	if e := t.load(); e != nil {
		e.term.s.mu.Lock()
		e.retryAt = time.Time{}
		e.retry.Reset()
		e.term.s.mu.Unlock()
	}
	t.Raise()
}

// Status returns the zero value between terms.
func (t *Task) Status() Status {
	if e := t.load(); e != nil {
		return e.current()
	}
	return Status{}
}

// Record takes the outcome of the job's work that was done outside of Run, such as for a command.
// After an error the job is retried. It returns err.
func (t *Task) Record(err error) error {
	if e := t.load(); e != nil {
		e.record(err, true)
		e.wake()
	}
	return err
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
			<-lock
		case <-changed:
		case <-time.After(time.Second):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// do runs f and releases the entry's lock.
func (e *entry) do(ctx context.Context, f func(context.Context) error) error {
	defer e.wake()
	defer func() { <-e.lock }()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(e.term.ctx, cancel)()
	return f(ctx)
}
