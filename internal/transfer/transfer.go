// Package transfer has a timeout that a slow link does not trigger. It measures the time since data last
// moved, so it ends a transfer that has stalled and discards none that is making progress.
package transfer

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// Watch is a context that ends with context.DeadlineExceeded when its work has stalled. It reports no
// deadline of its own. Safe for concurrent use.
type Watch struct {
	context.Context // the parent

	inner  context.Context
	cancel context.CancelCauseFunc
	outer  *Watch    // of the parent; may be nil
	shared *Activity // if set, the Watch only passes progress on to it and to outer
	limit  time.Duration
	began  time.Time

	first, last atomic.Int64 // nanoseconds from began until data moved; 0 until then

	mu    sync.Mutex // guards timer
	timer *time.Timer
}

type watchKey struct{}

var errStalled = errors.New("stalled")

// WithTimeout returns a context that ends once limit has passed without a call of Advance. The caller
// must call Stop.
func WithTimeout(ctx context.Context, limit time.Duration) *Watch {
	w := &Watch{Context: ctx, outer: WatchOf(ctx), limit: limit, began: time.Now()}
	w.inner, w.cancel = context.WithCancelCause(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer = time.AfterFunc(limit, w.check)
	return w
}

// WatchOf returns the innermost Watch of a context, or nil.
func WatchOf(ctx context.Context) *Watch {
	w, _ := ctx.Value(watchKey{}).(*Watch)
	return w
}

// Advance reports that data has moved. w may be nil.
func (w *Watch) Advance() {
	for ; w != nil; w = w.outer {
		if w.shared != nil {
			w.shared.Note()
			continue
		}
		now := int64(time.Since(w.began))
		w.first.CompareAndSwap(0, now)
		w.last.Store(now)
	}
}

// Latency returns how long it took until data first moved, or 0 if none has.
func (w *Watch) Latency() time.Duration { return time.Duration(w.first.Load()) }

// Silence returns the time since data last moved, or since the start.
func (w *Watch) Silence() time.Duration { return time.Since(w.began) - time.Duration(w.last.Load()) }

// Stop cancels the context.
func (w *Watch) Stop() {
	w.cancel(nil)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer.Stop()
}

func (w *Watch) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if left := w.limit - w.Silence(); left > 0 && w.inner.Err() == nil {
		w.timer.Reset(left)
	} else {
		w.cancel(errStalled)
	}
}

// Done implements context.Context.
func (w *Watch) Done() <-chan struct{} { return w.inner.Done() }

// Err implements context.Context.
func (w *Watch) Err() error {
	err := w.inner.Err()
	if err != nil && errors.Is(context.Cause(w.inner), errStalled) {
		return context.DeadlineExceeded
	}
	return err
}

// Value implements context.Context. It hides the inner context, so derived ones take their error from Err.
func (w *Watch) Value(key any) any {
	if key == (watchKey{}) {
		return w
	}
	return w.Context.Value(key)
}

// AfterFunc spares each derived context a goroutine. Package context calls it.
func (w *Watch) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(w.inner, f) }

// Activity tells when any of several transfers has last moved data. Safe for concurrent use.
type Activity struct{ last atomic.Int64 } // Unix nanoseconds

// On returns a context whose calls of Advance count for a.
func (a *Activity) On(ctx context.Context) context.Context {
	return context.WithValue(ctx, watchKey{}, &Watch{outer: WatchOf(ctx), shared: a})
}

// Note reports that data has moved.
func (a *Activity) Note() { a.last.Store(time.Now().UnixNano()) }

// Within reports whether data has moved in the last d.
func (a *Activity) Within(d time.Duration) bool {
	return time.Since(time.Unix(0, a.last.Load())).Abs() <= d
}
