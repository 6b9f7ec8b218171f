package destage

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Requests of destage are retried here and nowhere else. After a failure only the volume's first
// flight retries, in a turn at the bucket's gate, and its other flights wait for that one.

// Retry calls f, which makes requests to the bucket, until it succeeds. It gives up when ctx ends,
// or after a non-retryable error, which takes the volume out of service.
func (d *Destager) Retry(ctx context.Context, f func(context.Context) error) error {
	return d.retryFlight(ctx, nil, func(ctx context.Context, _ bool) error { return f(ctx) })
}

// retryFlight is Retry for a flight; nil stands for the first one. try is told if it has a turn.
func (d *Destager) retryFlight(ctx context.Context, f *flight, try func(ctx context.Context, turn bool) error) error {
	retry := backoff.New(work.RetryFirst, work.RetryMax)
	for delay := time.Duration(0); ; delay = retry.Next() {
		turn, err := d.permit(ctx, f, delay)
		if err != nil {
			return err
		}
		err = d.home.Uploads.Do(ctx, func(ctx context.Context) error { return try(objectstore.CallerRetries(ctx), turn) })
		if err != nil && ctx.Err() != nil {
			return ctx.Err()
		}
		since := d.Failure().Since
		if errors.Is(err, volumelog.ErrKeyMissing) {
			d.home.Gate.Note(nil, turn, since) // the bucket is reachable
			d.noteDelay()
			if err := d.home.AwaitKey(ctx, err); err != nil {
				return err
			}
			retry.Reset()
			continue
		}
		d.home.Gate.Note(err, turn, since)
		if err == nil {
			d.succeeded()
			return nil
		}
		if err := d.host.Fatal(ctx, err); err != nil {
			d.home.Gate.Note(nil, turn, since) // the bucket has answered, so other volumes need no turn
			return err
		}
		d.failed(err)
	}
}

// permit waits until a flight may be tried. delay applies if it alone has failed.
func (d *Destager) permit(ctx context.Context, f *flight, delay time.Duration) (turn bool, err error) {
	paused := delay == 0
	for {
		d.mu.Lock()
		failing, first, changed := d.failing, f == nil || f.seq == d.head, d.changed
		d.mu.Unlock()
		if err := d.env.Stopped(); err != nil { // the host calls Notify after it stops
			return false, err
		}
		switch {
		case failing && first:
			return d.home.Gate.Enter(ctx)
		case failing:
			select {
			case <-changed:
			case <-ctx.Done():
				return false, ctx.Err()
			}
		case !paused: // only this flight has failed
			paused = true
			if err := backoff.Sleep(ctx, delay); err != nil {
				return false, err
			}
		default:
			err := d.home.Gate.Closed()
			if err == nil {
				return false, nil
			}
			d.failed(err) // another volume found the bucket unreachable
		}
	}
}

// Failure is why destage is failing. It is zero while destage works.
type Failure struct {
	Err   error // the volume's own latest error, or else that of another volume at its bucket
	Since time.Time

	announced time.Time         // of the last event; zero if there was none
	class     objectstore.Class // of the error in that event
}

// Text returns the error's text, or "".
func (f Failure) Text() string {
	if f.Err == nil {
		return ""
	}
	return f.Err.Error()
}

// Lasts reports whether the failure has lasted long enough to be reported.
func (f Failure) Lasts(now time.Time) bool { return f.Err != nil && now.Sub(f.Since) >= announceAfter }

// A failure is announced after announceAfter, and again when its class changes, but at most once
// per announceAgain.
const (
	announceAfter = 3 * time.Second
	announceAgain = time.Minute
)

// Failure returns the current failure. Followers have one too.
func (d *Destager) Failure() Failure {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.failure
}

// Failing reports whether the last request failed, or the bucket is unreachable.
func (d *Destager) Failing() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.failing
}

func (d *Destager) failed(err error) {
	d.noteDelay()
	d.mu.Lock()
	f, now := &d.failure, time.Now()
	d.failing = true
	if f.Err == nil {
		f.Since = now
	}
	if f.Err == nil || work.IsShared(f.Err) || !work.IsShared(err) { // its own error says more
		f.Err = err
	}
	d.Shortage.note(f.Err)
	class := objectstore.Classify(f.Err)
	announce := f.announced.IsZero() && f.Lasts(now) || !f.announced.IsZero() && class != f.class && now.Sub(f.announced) >= announceAgain
	if announce {
		f.announced, f.class = now, class
	}
	err, since := f.Err, f.Since
	d.mu.Unlock()
	if announce {
		d.env.Event("warning", "destage_failing", fmt.Sprintf("destage has been failing since %s: %v: %s", since.UTC().Format(time.RFC3339), err, adviceFor(err)))
	}
}

func (d *Destager) succeeded() {
	d.mu.Lock()
	f := d.failure
	d.failure = Failure{}
	d.Shortage.note(nil)
	if d.failing {
		d.failing = false
		d.uplink.recovered = time.Now()
		d.notifyLocked()
	}
	d.mu.Unlock()
	if !f.announced.IsZero() {
		d.env.Event("info", "destage_works", fmt.Sprintf("destage resumed; the outage began at %s and lasted %s", f.Since.UTC().Format(time.RFC3339), time.Since(f.Since).Round(time.Second)))
	}
}

// adviceFor says what an operator can do about a failure of destage.
func adviceFor(err error) string {
	if errors.Is(err, homemap.ErrNoSpace) {
		return "Free space on the disk of the data directory; the gateway keeps trying."
	}
	if errors.Is(err, journal.ErrUnreadable) || errors.Is(err, journal.ErrCorrupt) {
		return "Check the journal's disk; the gateway keeps trying."
	}
	return objectstore.Advice(err)
}
