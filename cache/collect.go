package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// A cycle walks the map and lists the volume, so it starts only after changes in proportion to the
// live data. See "Collection" in DESIGN.md.
const (
	busyFraction = 8   // of the live bytes
	busyMinimum  = 128 // times CollectionOptions.MinBytes
	idleFraction = 64
	settleEvery  = time.Hour // a volume that is never idle settles this often
)

// collection is the interface between a volume and its collector, which runs only on the owner.
type collection struct {
	kick     signal
	requests chan func(context.Context) // run by the collector between cycles
	current  *collector                 // for those requests
	sweeps   atomic.Int64               // calls of Sweep
	measured atomic.Pointer[measurement]
	failure  atomic.Pointer[error] // of the last cycle
	archived sync.Map              // volumelog.Position to the time.Time at which a relocation found it archived

	rescuer rescuer

	work    pausable
	holding sync.Mutex // guards holds
	holds   int
}

// collector schedules the cycles of one ownership term. One goroutine uses it.
type collector struct {
	v        *Volume
	bucket   *volumelog.Collector // nil before the first survey
	dying    map[string]dying     // by key
	live     int64                // bytes, at the last survey
	reserved int64                // bytes of the bucket's reserve that it has asked for

	churn, churnSurveyed int64 // values of bucketCounters.churn: the latest, and at the last cycle
	sweeps               int64 // how many have been served
	unsettled            bool  // an idle cycle must follow, however little changes
	blocked              bool  // the last cycle could only measure

	changed, settled       time.Time // the last upload of writes, and when the volume was last settled
	nextDelete, nextMature time.Time // when a grace period or the minimum age ends; zero: never
	notBefore              time.Time
	retry                  backoff.Backoff
	failure                error // announced, and not over yet
}

// dying is a dead object in its grace period. A new term starts the period again.
type dying struct {
	since time.Time
	grace time.Duration
}

// collectable returns why the volume's objects must be left as they are, or nil.
func (v *Volume) collectable() error {
	if v.e.FormatLevel() < volumelog.Format3 {
		return ErrCollectionWaiting
	}
	return v.damage.state.Load().err()
}

// collectGarbage runs cycles as they fall due, until ctx ends.
func (v *Volume) collectGarbage(ctx context.Context) {
	now := time.Now()
	c := &collector{v: v, unsettled: true, changed: now, settled: now, retry: backoff.New(v.e.opt.Collection.Idle, time.Hour)}
	v.collection.current = c
	defer v.collection.measured.Store(nil)
	defer v.collection.failure.Store(nil)
	for ctx.Err() == nil {
		c.growReserve(ctx)
		var due <-chan time.Time
		kind, at := c.next(time.Now())
		if !at.IsZero() {
			due = time.After(time.Until(at))
		}
		select {
		case <-ctx.Done():
		case <-v.collection.kick:
		case request := <-v.collection.requests:
			request(ctx)
		case <-due:
			if kind != cycleNone {
				_ = c.runCycle(ctx, &cycle{kind: kind}) // it reports its failure
			}
		}
	}
}

// next returns the next cycle and its time; zero if the volume has settled. With cycleNone the time
// is when to ask again.
func (c *collector) next(now time.Time) (kind cycleKind, at time.Time) {
	v, opt := c.v, &c.v.e.opt.Collection
	if churn := v.home.counters.churn.Load(); churn != c.churn {
		if c.churn == c.churnSurveyed && !c.unsettled {
			c.settled = now
		}
		c.churn, c.changed = churn, now
	}
	r := &v.collection.rescuer
	if opt.Manual && !r.holding || v.over() != nil {
		return cycleNone, time.Time{}
	}
	if r.holding || r.wanted || v.destage.shortage.bucketFull() {
		return c.nextRescue(now)
	}
	if v.home.writer.Load() == nil || v.serving() != nil || v.destage.isFailing() {
		return cycleNone, now.Add(max(opt.Idle, time.Second))
	}
	consider := func(k cycleKind, t time.Time) {
		if !t.IsZero() && t.Before(c.notBefore) {
			t = c.notBefore
		}
		if t = earliest(at, t); !t.Equal(at) {
			kind, at = k, t
		}
	}
	churn, allowed := c.churn-c.churnSurveyed, v.collectable() == nil
	if c.unsettled || churn > c.live/idleFraction || c.blocked && allowed {
		consider(cycleIdle, earliest(c.changed.Add(opt.Idle), c.settled.Add(settleEvery)))
	}
	if v.collection.sweeps.Load() != c.sweeps {
		consider(cycleIdle, now)
	}
	if v.collection.measured.Load() == nil {
		consider(cycleDelete, c.settled.Add(opt.Idle)) // the first figures of a term
	}
	if allowed {
		if churn >= max(c.live/busyFraction, busyMinimum*opt.MinBytes) {
			consider(cycleBusy, now)
		}
		consider(cycleIdle, c.nextMature)
		consider(cycleDelete, c.nextDelete)
	} else if at.IsZero() {
		at = now.Add(max(opt.Idle, time.Second))
	}
	return kind, at
}

// runCycle runs y, and updates the schedule by its outcome.
func (c *collector) runCycle(ctx context.Context, y *cycle) error {
	v := c.v
	y.collector = c
	churn, sweeps, blocked := v.home.counters.churn.Load(), v.collection.sweeps.Load(), v.collectable() != nil
	var err error
	if y.kind == cycleRescue {
		err = y.rescue(ctx)
	} else {
		err = v.destage.shortage.interrupt(ctx, func(ctx context.Context) error { return v.collection.work.do(ctx, y.run) })
		v.collection.rescuer.wanted = errors.Is(err, objectstore.ErrFull)
	}
	if y.DryRun || ctx.Err() != nil || err == errRenewing {
		return err
	}
	now := time.Now()
	if err != nil {
		c.unsettled, c.notBefore = true, now.Add(c.retry.Next())
		c.fail(ctx, err)
		return err
	}
	c.retry.Reset()
	c.notBefore, c.blocked = now.Add(v.e.opt.Collection.Idle/10), blocked || v.collectable() != nil
	switch y.kind {
	case cycleRescue:
		c.unsettled = true
	case cycleBusy:
		c.churnSurveyed, c.unsettled = churn, true
	case cycleIdle, cycleFull:
		c.churnSurveyed, c.unsettled, c.sweeps, c.settled = churn, false, sweeps, now
	}
	v.collection.failure.Store(nil)
	if c.failure != nil {
		c.failure = nil
		v.event("info", "collection_works", "garbage collection resumed")
	}
	return nil
}

// fail reports a failed cycle. Outages, damage and changes of ownership have their own events.
func (c *collector) fail(ctx context.Context, err error) {
	v := c.v
	switch {
	case errors.Is(err, volumelog.ErrFenced):
		err = cmp.Or(v.confirmOwner(ctx), err)
	case errors.Is(err, volumelog.ErrDeleteRefused):
		err = fmt.Errorf("%w; allow deletions, or set the bucket's minimum age to its lock period", err)
	}
	v.collection.failure.Store(&err)
	expected := notReached(err) || errors.Is(err, objectstore.ErrFull) || errors.Is(err, ErrStandby) || errors.Is(err, ErrBusy) || errors.Is(err, ErrBucketDamaged)
	if c.failure == nil && !expected && v.serving() == nil {
		c.failure = err
		v.event("warning", "collection_failing", "garbage collection failed and will be retried: "+err.Error())
	}
}

// inCollector runs f between cycles, once the epoch is open and acknowledged writes are uploaded.
func (v *Volume) inCollector(ctx context.Context, f func(context.Context) error) error {
	if err := v.serving(); err != nil {
		return err
	}
	return v.destage.shortage.interrupt(ctx, func(ctx context.Context) error {
		if err := v.awaitUpload(ctx, v.acked.get().LSN); err != nil {
			return err
		}
		return v.inLoop(ctx, v.collection.requests, func(ctx context.Context) error {
			if err := v.awaitAttached(ctx); err != nil {
				return err
			}
			return f(ctx)
		})
	})
}

// Collect runs a full cycle on the owner: it uploads dirty data, compacts, writes two checkpoints,
// and deletes the dead objects whose grace period has passed. The others are deleted when it does.
// If the store is full, it frees what it can without uploading the dirty data first.
// It returns ErrCollectionWaiting or ErrBucketDamaged if only a dry run is possible.
func (v *Volume) Collect(ctx context.Context, o CollectOptions) (CollectReport, error) {
	if err := v.collectable(); err != nil && !o.DryRun {
		return CollectReport{}, err
	}
	v.collection.rescuer.callers.Add(1)
	defer v.collection.kick.raise()
	defer v.collection.rescuer.callers.Add(-1)
	y := &cycle{CollectOptions: o, requested: true}
	var err error
	for full, again := v.destage.shortage.bucketFull(), true; again; full = !full {
		if full {
			err = v.collectWhileFull(ctx, y)
			again = err == nil && y.unfinished
		} else {
			y.kind = cycleFull
			err = v.inCollector(ctx, func(ctx context.Context) error { return v.collection.current.runCycle(ctx, y) })
			again = errors.Is(err, objectstore.ErrFull)
		}
	}
	if err == nil && !o.DryRun {
		err = v.collectable()
	}
	y.report.Usage = v.BucketUsage()
	return y.report, err
}

// Sweep asks for an automatic cycle and returns at once. A settled volume runs none by itself, so
// only this finds an object that a late PUT has recreated.
func (v *Volume) Sweep() {
	v.collection.sweeps.Add(1)
	v.collection.kick.raise()
}

// HoldCollection interrupts collection on this node until release is called. Holds may overlap.
func (v *Volume) HoldCollection() (release func()) {
	c := &v.collection
	c.holding.Lock()
	defer c.holding.Unlock()
	c.holds++
	c.work.pause()
	return sync.OnceFunc(func() {
		c.holding.Lock()
		defer c.holding.Unlock()
		if c.holds--; c.holds == 0 {
			c.work.resume()
		}
	})
}
