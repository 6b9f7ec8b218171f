package cache

import (
	"context"
	"time"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore/backoff"
)

// Dirty budget returns in steps, as uploads end. On a slow link the steps are many seconds apart, and
// a writer that has used up the budget would stall until the next. From rampStart on, the free budget
// is therefore spread over two turnarounds of the uploads. Writers settle at the upload rate, with
// about twice the data in flight still free.

const (
	// pacedTurnaround is the shortest turnaround at which writes are paced.
	pacedTurnaround = 500 * time.Millisecond
	// maxSpacing bounds the time between two writes, per spacingBytes or part of them.
	maxSpacing   = 500 * time.Millisecond
	spacingBytes = 256 << 10
	// pacingSlack is how far writes may catch up after a timer was late.
	pacingSlack = 10 * time.Millisecond
)

// pacing is the line of a volume's paced writes.
type pacing struct {
	turn budget    // of 1, held by the first in line
	last time.Time // when the previous write was due; guarded by turn

	retried work.Retries[Range]
}

// spacing returns how long after the previous write the op is due; 0 if it is not paced.
func (o *op) spacing() time.Duration {
	v, charge := o.v, o.charge
	used, limit := v.budget.allowance()
	if float64(used+charge) <= rampStart*float64(limit) || v.serving() != nil {
		return 0
	}
	turnaround := v.destage.Turnaround()
	if turnaround < pacedTurnaround {
		return 0
	}
	share := float64(charge) / float64(max(limit-used, charge))
	return min(time.Duration(share*float64(2*turnaround)), maxSpacing*time.Duration(roundUp(charge, spacingBytes)/spacingBytes))
}

// throttled reports whether the op is a write of data, which collection may slow.
func (o *op) throttled() bool { return o.space > 0 }

// delayed reports whether the op has to wait for collection or for the read cache.
func (o *op) delayed() bool {
	if !o.throttled() {
		return false
	}
	return o.v.tier.DelaysWrites(o.space) || !o.v.gc.AdmitsWrite(o.space)
}

// pace waits until the op is due, for at most three quarters of the time to the deadline. It fails only if ctx ends.
func (o *op) pace(ctx context.Context, deadline time.Time) error {
	v, p := o.v, &o.v.pacing
	if o.throttled() {
		if err := v.tier.AwaitMoves(ctx, o.space, time.Until(deadline)/4); err != nil {
			return err
		}
		if d := min(v.gc.DelayWrite(o.space), time.Until(deadline)/4); d > 0 && backoff.Sleep(ctx, d) != nil {
			return ctx.Err()
		}
	}
	if o.spacing() == 0 {
		return nil
	}
	deadline = deadline.Add(-time.Until(deadline) / 2)
	if p.turn.acquire(ctx, &o.wait, deadline, 1) != nil {
		return ctx.Err()
	}
	defer p.turn.release(1)
	now := time.Now()
	wait := max(min(p.last.Add(o.spacing()).Sub(now), deadline.Sub(now)), -pacingSlack)
	if wait > 0 {
		if err := backoff.Sleep(ctx, wait); err != nil {
			return err
		}
	}
	p.last = now.Add(wait)
	return nil
}
