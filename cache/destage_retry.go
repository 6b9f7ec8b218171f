package cache

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// What destage asks of a bucket is tried again here, and nowhere else, for as long as it takes. After a failure the
// first flight of the volume alone tries again, in a turn of the bucket's gate, and the volume's other flights wait for it; with the first answer, to
// whichever volume, all go on.

// retry calls f, which asks the bucket, until it succeeds. It gives up when ctx ends, and when trying again cannot help:
// then the volume is out of service.
func (v *Volume) retry(ctx context.Context, f func(context.Context) error) error {
	return v.insist(ctx, nil, func(ctx context.Context, _ bool) error { return f(ctx) })
}

// insist is retry for a flight; try is told whether it has a turn. Without a flight it stands for the first.
func (v *Volume) insist(ctx context.Context, f *flight, try func(ctx context.Context, turn bool) error) error {
	retry := backoff.New(turnFirst, turnMost)
	for delay := time.Duration(0); ; delay = retry.Next() {
		turn, err := v.permit(ctx, f, delay)
		if err != nil {
			return err
		}
		err = v.home.uploads.do(ctx, func(ctx context.Context) error { return try(ctx, turn) })
		if err != nil && ctx.Err() != nil {
			return ctx.Err()
		}
		v.mu.RLock()
		since := v.trouble.since
		v.mu.RUnlock()
		if errors.Is(err, ErrKeyMissing) {
			v.outlet.note(nil, turn, since) // the bucket is reachable
			if err := v.awaitKey(ctx, err); err != nil {
				return err
			}
			retry.Reset()
			continue
		}
		v.outlet.note(err, turn, since)
		if err == nil {
			v.destageWorks()
			return nil
		}
		if err := v.hopeless(err); err != nil {
			if v.over() == nil { // it only stands by
				v.identifySuccessor(ctx)
			}
			return err
		}
		v.destageFails(err)
	}
}

// permit waits until a flight may be tried. delay applies if it alone has failed.
func (v *Volume) permit(ctx context.Context, f *flight, delay time.Duration) (turn bool, err error) {
	d := &v.destage
	paused := delay == 0
	for {
		d.mu.Lock()
		failing, first, changed := d.failing, f == nil || f.seq == d.head, d.changed
		d.mu.Unlock()
		if err := v.over(); err != nil { // stop closes changed after it
			return false, err
		}
		switch {
		case failing && first:
			return v.outlet.enter(ctx)
		case failing:
			select {
			case <-changed:
			case <-ctx.Done():
				return false, ctx.Err()
			}
		case !paused: // others are answered, this one was not
			paused = true
			if err := backoff.Sleep(ctx, delay); err != nil {
				return false, err
			}
		default:
			err := v.outlet.closed()
			if err == nil {
				return false, nil
			}
			v.destageFails(err) // somebody else has found out
		}
	}
}

// hopeless takes the volume out of service, and returns why, if trying again cannot help after err.
func (v *Volume) hopeless(err error) error {
	switch {
	case v.replicated && (errors.Is(err, volumelog.ErrFenced) || errors.Is(err, volumelog.ErrEpochTaken)):
		// Another node has taken the volume over, and the cluster will say so here too.
		v.mu.Lock()
		defer v.mu.Unlock()
		v.standBy(fmt.Errorf("%w: %w", ErrStandby, err))
		return err
	case errors.Is(err, volumelog.ErrFenced), errors.Is(err, volumelog.ErrSuperseded), errors.Is(err, volumelog.ErrEpochTaken):
		err = fmt.Errorf("%w: %w: this node no longer acknowledges writes; restore the volume to take it back", ErrFenced, err)
		v.stop(StateFenced, err)
		return err
	case errors.Is(err, homemap.ErrDamaged):
		return v.homeDamaged(err)
	case errors.Is(err, journal.ErrCorrupt):
		err = fmt.Errorf("%w: %w: destage has stopped; look for device errors in the system log, then stop the gateway and replace the file with an intact "+
			"copy, or move the journal's directory away, which reopens every volume from its bucket and loses dirty data", ErrDamaged, err)
		v.stop(StateFailed, err)
		return err
	case errors.Is(err, ErrDamaged), errors.Is(err, volumelog.ErrInvalid), errors.Is(err, volumelog.ErrConflict),
		errors.Is(err, volumelog.ErrVersion), errors.Is(err, volumelog.ErrUnsupported):
		err = fmt.Errorf("%w: %w: destage has stopped", ErrDamaged, err)
		v.stop(StateFailed, err)
		return err
	}
	return nil
}

// trouble is why destage does not work, and what was said of it.
type trouble struct {
	err   error // the latest that is its own, else what it heard; nil while it works
	since time.Time
	told  objectstore.Class // of the error in the last event
	at    time.Time         // of the last event; zero: there was none
}

func (t *trouble) text() string {
	if t.err == nil {
		return ""
	}
	return t.err.Error()
}

// lasts reports whether there is trouble that is worth a word.
func (t *trouble) lasts(now time.Time) bool { return t.err != nil && now.Sub(t.since) >= failingAfter }

// Failures of destage are announced when they have lasted for failingAfter, and again, with the latest error, when it is of another kind, but not sooner than failingAgain
// after the last time.
const (
	failingAfter = 3 * time.Second
	failingAgain = time.Minute
)

// destageFails notes a failure: nothing but the first flight tries again.
func (v *Volume) destageFails(err error) {
	v.destage.mu.Lock()
	v.destage.failing = true
	v.destage.mu.Unlock()
	v.mu.Lock()
	t := &v.trouble
	now := time.Now()
	if t.err == nil {
		t.since = now
	}
	if t.err == nil || isHeard(t.err) || !isHeard(err) { // its own answer says more
		t.err = err
	}
	err = t.err
	v.destage.shortage.note(err)
	class := objectstore.Classify(err)
	tell := t.at.IsZero() && t.lasts(now) || !t.at.IsZero() && class != t.told && now.Sub(t.at) >= failingAgain
	if tell {
		t.at, t.told = now, class
	}
	since := t.since
	v.mu.Unlock()
	if tell {
		v.event("warning", "destage_failing", fmt.Sprintf("destage has been failing since %s: %v: %s", since.UTC().Format(time.RFC3339), err, adviceFor(err)))
	}
}

// destageWorks notes that the bucket did what it was asked for.
func (v *Volume) destageWorks() {
	v.mu.Lock()
	t := v.trouble
	v.trouble = trouble{}
	v.destage.shortage.note(nil)
	v.mu.Unlock()
	v.destage.mu.Lock()
	if v.destage.failing {
		v.destage.failing = false
		v.destage.changeLocked()
	}
	v.destage.mu.Unlock()
	if !t.at.IsZero() {
		v.event("info", "destage_works", fmt.Sprintf("destage resumed; the outage began at %s and lasted %s", t.since.UTC().Format(time.RFC3339), time.Since(t.since).Round(time.Second)))
	}
}

// changeLocked wakes the flights that wait for the first one.
func (d *destager) changeLocked() {
	close(d.changed)
	d.changed = make(chan struct{})
}

func (d *destager) changes() {
	d.mu.Lock()
	d.changeLocked()
	d.mu.Unlock()
}
