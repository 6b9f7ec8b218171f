package cache

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"
)

// budget bounds bytes: a volume's dirty ones (invariant P5), which are given back when the object watermark passes the
// write, or when a landing is aborted; and Engine.ahead.
// Waiters are served in order, and repeated writes first.
type budget struct {
	mu         sync.Mutex
	used       int64
	limit      int64
	ceiling    int64         // a temporary lower limit, which a lone record may exceed; 0: none
	share      int64         // to which the ceiling sinks, by an eighth of what is released
	quota      int64         // from which on a replica refuses records; 0: none
	ramp       time.Duration // the longest delay of a writer, reached at the limit; 0: none
	slowed     time.Time     // since when writers are slowed, once somebody looked; zero: they are not
	fast       time.Time     // since when they would not be; zero: they would
	err        error         // final
	inLine     func()        // called when somebody has begun to wait, without mu; nil: nobody wants to know
	head, tail *budgetWaiter // in line
}

// budgetWaiter is a place in a budget's line. It is used again and again, in one line at a time.
type budgetWaiter struct {
	n          int64
	ch         chan error  // buffered; receives once per time in line
	timer      *time.Timer // stopped while nobody waits
	since      time.Time   // of the first attempt of a repeated write; otherwise zero
	queued     bool
	prev, next *budgetWaiter
}

// rampStart is the share of the limit from which on writers are slowed down, and
// rampMax the longest delay of a volume's writers, apart from pacing (pacing.go).
const (
	rampStart = 0.8
	rampMax   = 25 * time.Millisecond
)

// slowedQuiet is how long the budget has to be below the start of the ramp before writers count as not slowed any more.
const slowedQuiet = 30 * time.Second

// slowedAt looks whether writers are slowed at a time that is not before the last one asked for, and returns since when; zero: they are not. Ups and downs
// that are shorter than slowedQuiet are one time of slowness.
func (b *budget) slowedAt(now time.Time) time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch slow := b.ramp > 0 && (b.head != nil || float64(b.used) >= rampStart*float64(b.allowedLocked())); {
	case slow && b.slowed.IsZero():
		b.slowed, b.fast = now, time.Time{}
	case slow:
		b.fast = time.Time{}
	case b.slowed.IsZero():
	case b.fast.IsZero():
		b.fast = now
	case now.Sub(b.fast) >= slowedQuiet:
		b.slowed, b.fast = time.Time{}, time.Time{}
	}
	return b.slowed
}

// tryAcquire takes n bytes if they fit, nobody waits for them and nobody needs to be slowed down.
func (b *budget) tryAcquire(n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err != nil || b.head != nil || !b.fitsLocked(n) {
		return false
	}
	b.used += n
	if b.delayLocked() > 0 {
		b.used -= n
		return false
	}
	b.assertTakenLocked()
	return true
}

// acquire takes n bytes, waiting in line with w while they do not fit: until the deadline, which shows as
// context.DeadlineExceeded. More than the whole budget is ErrRange.
func (b *budget) acquire(ctx context.Context, w *budgetWaiter, deadline time.Time, n int64) error {
	b.mu.Lock()
	if n > b.limit {
		defer b.mu.Unlock()
		return fmt.Errorf("a write of %d bytes is larger than the dirty budget of %d: %w", n, b.limit, ErrRange)
	}
	if b.err != nil {
		defer b.mu.Unlock()
		return b.err
	}
	if b.head == nil && b.fitsLocked(n) {
		b.used += n
		b.assertTakenLocked()
		delay := b.delayLocked()
		b.mu.Unlock()
		if delay > 0 {
			w.timer.Reset(delay)
			defer w.timer.Stop()
			select {
			case <-w.timer.C:
			case <-ctx.Done():
				b.release(n)
				return ctx.Err()
			}
		}
		return nil
	}
	w.n = n
	b.pushLocked(w)
	b.grantLocked() // it may be the first now
	b.mu.Unlock()
	if b.inLine != nil {
		b.inLine()
	}
	err := context.DeadlineExceeded
	w.timer.Reset(time.Until(deadline))
	defer w.timer.Stop()
	select {
	case err := <-w.ch:
		return err
	case <-w.timer.C:
	case <-ctx.Done():
		err = ctx.Err()
	}
	b.mu.Lock()
	if w.queued {
		b.removeLocked(w)
		b.grantLocked() // whoever stood behind may fit
		b.mu.Unlock()
		return err
	}
	b.mu.Unlock()
	if err := <-w.ch; err != nil { // it was served while we gave up
		return err
	}
	b.release(n)
	return err
}

func (b *budget) pushLocked(w *budgetWaiter) {
	w.queued, w.prev = true, b.tail
	for w.prev != nil && w.precedes(w.prev) {
		w.prev, w.next = w.prev.prev, w.prev
	}
	if w.prev != nil {
		w.prev.next = w
	} else {
		b.head = w
	}
	if w.next != nil {
		w.next.prev = w
	} else {
		b.tail = w
	}
}

// precedes reports whether w is a repeated write that first arrived before other.
func (w *budgetWaiter) precedes(other *budgetWaiter) bool {
	return !w.since.IsZero() && (other.since.IsZero() || w.since.Before(other.since))
}

func (b *budget) removeLocked(w *budgetWaiter) {
	if w.prev != nil {
		w.prev.next = w.next
	} else {
		b.head = w.next
	}
	if w.next != nil {
		w.next.prev = w.prev
	} else {
		b.tail = w.prev
	}
	w.queued, w.prev, w.next = false, nil, nil
}

func (b *budget) fitsLocked(n int64) bool {
	return b.used+n <= b.limit && (b.ceiling == 0 || b.used == 0 || b.used+n <= b.ceiling)
}

// allowedLocked returns the lower of the limit and the ceiling.
func (b *budget) allowedLocked() int64 { return min(b.limit, cmp.Or(b.ceiling, b.limit)) }

func (b *budget) delayLocked() time.Duration {
	f := (float64(b.used)/float64(b.allowedLocked()) - rampStart) / (1 - rampStart)
	if f <= 0 {
		return 0
	}
	return time.Duration(min(f, 1) * min(f, 1) * float64(b.ramp))
}

func (b *budget) grantLocked() {
	for b.head != nil && b.fitsLocked(b.head.n) {
		w := b.head
		b.removeLocked(w)
		b.used += w.n
		b.assertTakenLocked()
		w.ch <- nil
	}
}

// force takes n bytes without waiting: what replay found is dirty whatever the limit is.
func (b *budget) force(n int64) {
	b.mu.Lock()
	b.used += n
	if b.ceiling > 0 { // the replica may become the owner
		b.ceiling = max(b.ceiling, b.used)
	}
	b.mu.Unlock()
}

func (b *budget) release(n int64) {
	b.mu.Lock()
	b.used -= n
	b.ceiling = max(b.share, b.ceiling-n/8)
	b.grantLocked()
	b.assertReturnedLocked()
	b.mu.Unlock()
}

func (b *budget) setLimit(n int64) {
	b.mu.Lock()
	b.limit = n
	b.grantLocked()
	b.mu.Unlock()
}

// setCeiling limits the volume to a share, or with 0 lifts that. A volume that has more is not stopped
// until it has uploaded the excess, which could take longer than hosts wait. It writes at 7/8 of the
// rate of its uploads instead.
func (b *budget) setCeiling(share, quota int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.share, b.quota = share, quota
	if share == 0 {
		b.ceiling = 0
	} else {
		b.ceiling = max(share, cmp.Or(b.ceiling, b.used))
	}
	b.grantLocked()
}

// overQuota reports whether the volume has a quota, and has used it.
func (b *budget) overQuota() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.quota > 0 && b.used >= b.quota
}

// allowance returns the bytes taken, and how many may be taken now.
func (b *budget) allowance() (used, allowed int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used, b.allowedLocked()
}

// atCeiling reports whether the ceiling is reached, or makes a writer wait.
func (b *budget) atCeiling() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.ceiling > 0 && (b.used >= b.ceiling || b.head != nil && b.used+b.head.n > b.ceiling)
}

// usage returns the bytes taken, the limit, and whether a writer is waiting.
func (b *budget) usage() (used, limit int64, waiting bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used, b.limit, b.head != nil
}

// fail ends all waiting, now and later, with err.
func (b *budget) fail(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.err = err
	for b.head != nil {
		w := b.head
		b.removeLocked(w)
		w.ch <- err
	}
}
