package objectstore

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/isergate/isergate/internal/transfer"
)

// fairShare is how many times slower than the average a transfer on a thin link may be. TCP shares unevenly.
const fairShare = 8

// phase is how far a request is. Each has its own timeout.
type phase int

const (
	uploadPhase phase = iota
	flushPhase        // the transport has all of the request, and may still have to connect
	answerPhase       // the socket has it
	downloadPhase
	endPhase
)

// progress is the timer of one request.
type progress struct {
	w      *watchdog
	caller *transfer.Watch // may be nil
	ctx    context.Context
	cancel context.CancelCauseFunc

	mu    sync.Mutex // guards what follows
	timer *time.Timer
	phase phase
	// Bytes since the deadline was moved. A socket's buffer can hold a minute of a slow upload, during
	// which only the peer's acknowledgements show progress.
	moved, acked int64
	all          int64 // watchdog.moved at that time
}

type progressKey struct{}

// watch begins to time a request. The caller must call stop.
func (w *watchdog) watch(ctx context.Context) *progress {
	p := &progress{w: w, caller: transfer.WatchOf(ctx), all: w.moved.Load()}
	p.ctx, p.cancel = context.WithCancelCause(context.WithValue(ctx, progressKey{}, p))
	w.requests.Add(1)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timer = time.AfterFunc(w.stall, p.expire)
	return p
}

func progressOf(ctx context.Context) *progress {
	p, _ := ctx.Value(progressKey{}).(*progress)
	return p
}

// least returns the bytes that move a deadline.
func (w *watchdog) least() int64 { return int64(leastRate * w.stall.Seconds()) }

// enter begins a later phase.
func (p *progress) enter(next phase) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if next > p.phase {
		p.phase = next
		p.extendLocked()
	}
}

// move counts bytes of a body, and moves the deadline when they are enough.
func (p *progress) move(n int) {
	if n == 0 {
		return
	}
	p.w.moved.Add(int64(n))
	p.count(&p.moved, int64(n))
}

// acknowledge is move for bytes that have left the socket.
func (p *progress) acknowledge(n int64) { p.count(&p.acked, n) }

func (p *progress) count(bytes *int64, n int64) {
	p.caller.Advance()
	p.mu.Lock()
	defer p.mu.Unlock()
	*bytes += n
	if *bytes >= p.w.least() || p.phase == answerPhase { // what is left to send is bounded then
		p.extendLocked()
	}
}

func (p *progress) timeoutLocked() time.Duration {
	switch p.phase {
	case flushPhase:
		return p.w.stall + p.w.header
	case answerPhase:
		return p.w.header
	}
	return p.w.stall
}

// extendLocked moves the deadline, unless it has passed.
func (p *progress) extendLocked() {
	p.moved, p.acked, p.all = 0, 0, p.w.moved.Load()
	if p.ctx.Err() == nil {
		p.timer.Reset(p.timeoutLocked())
	}
}

// expire aborts the request, unless it is slow only because it shares the link. A new connection would be
// no faster then.
func (p *progress) expire() {
	p.mu.Lock()
	defer p.mu.Unlock()
	all, own := p.w.moved.Load()-p.all, max(p.moved, p.acked)
	if all >= p.w.least() && own*fairShare*p.w.requests.Load() >= all {
		p.extendLocked()
		return
	}
	stalled := &stalledError{after: p.w.stall}
	if p.phase == answerPhase {
		stalled = &stalledError{after: p.w.header, unanswered: true}
	}
	p.cancel(stalled)
}

// stop ends the request. It may be called again.
func (p *progress) stop() {
	p.cancel(nil)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.phase != endPhase {
		p.phase = endPhase
		p.timer.Stop()
		p.w.requests.Add(-1)
	}
}

// cause replaces a bare cancellation by what caused it.
func (p *progress) cause(err error) error {
	var stalled *stalledError
	if err != nil && err != io.EOF && errors.As(context.Cause(p.ctx), &stalled) {
		return stalled
	}
	return err
}
