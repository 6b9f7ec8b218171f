package work

import (
	"context"
	"errors"
	"time"
)

// Timeout bounds all waits of one command. Its clock starts with the first wait, so a command that
// does not wait needs no timer. One goroutine uses it.
type Timeout struct {
	Parent context.Context
	Limit  time.Duration
	// Term, if set, can end the waits early. It is consulted only at the first wait.
	Term interface {
		Bound(context.Context) (context.Context, context.CancelFunc)
	}

	deadline time.Time // zero before the first wait
	bounded  context.Context
	cancel   context.CancelFunc
	release  context.CancelFunc // of Term
}

// Deadline starts the clock and returns its end.
func (t *Timeout) Deadline() time.Time {
	if t.deadline.IsZero() {
		t.deadline = time.Now().Add(t.Limit)
	}
	return t.deadline
}

// Context returns a context that ends with Parent or Term, or at the deadline.
func (t *Timeout) Context() context.Context {
	if t.bounded == nil {
		parent := t.Parent
		if t.Term != nil {
			parent, t.release = t.Term.Bound(parent)
		}
		t.bounded, t.cancel = context.WithDeadline(parent, t.Deadline())
	}
	return t.bounded
}

// Cause returns why the waits were ended, or nil. Call it before Stop.
func (t *Timeout) Cause() error {
	if t.bounded == nil {
		return nil
	}
	return context.Cause(t.bounded)
}

// Expired reports whether err is the timeout's own, and not that of Parent.
func (t *Timeout) Expired(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) && t.Parent.Err() == nil
}

// Stop releases the timer.
func (t *Timeout) Stop() {
	if t.cancel != nil {
		t.cancel()
	}
	if t.release != nil {
		t.release()
	}
}

// Within calls f with a context that ends after d.
func Within(ctx context.Context, d time.Duration, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	return f(ctx)
}
