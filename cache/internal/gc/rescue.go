package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/reserve"
)

// A rescue is a collection cycle in a full store. An ordinary cycle queues its objects behind the
// dirty data, which cannot be uploaded then. A rescue stops destage and writes at the head of the
// log instead, in room from the bucket's reserve. See "A full store" in DESIGN.md.

const (
	// The reserve gets 1/reserveShare of a volume's objects, up to reserveObjects full ones.
	reserveShare   = 16
	reserveObjects = 2
	// rescueObjects is how much room, in full objects beyond the dirty data, ends a rescue.
	rescueObjects = 8
	// futileRounds in a row end it too. One round may only prepare the next, as a discard does.
	futileRounds = 3
)

// rescuer is the state of a volume's rescues. It outlasts epochs, because a rescue may end one.
type rescuer struct {
	callers atomic.Int32 // of Collect, who continue their rescue themselves

	// The rest belongs to Collector.task.
	holding   bool // destage is stopped
	wanted    bool // an ordinary cycle has found the store full
	retry     backoff.Backoff
	notBefore time.Time
	freeing   uint64 // Destager.LastFreeing at the last rescue
	sweeps    int64  // likewise
}

// nextRescue is job.next while the store is full.
func (j *job) nextRescue(now time.Time) (cycleKind, time.Time) {
	c, r := j.c, &j.c.rescuer
	poll := now.Add(max(c.opt.Idle, time.Second))
	switch {
	case r.callers.Load() > 0, c.env.Serving() != nil:
		return cycleNone, poll
	case r.holding:
		return cycleRescue, now
	case c.collectable() != nil:
		return cycleNone, poll
	}
	at := earliest(cmp.Or(r.notBefore, now), j.nextDelete)
	if c.destage.LastFreeing() > r.freeing || c.sweeps.Load() != r.sweeps {
		at = now
	}
	if at.Before(j.rested) {
		at = j.rested
	}
	if at.After(poll) {
		return cycleNone, poll
	}
	return cycleRescue, at
}

// collectWhileFull runs y as a rescue, in as many epochs as that takes.
func (c *Collector) collectWhileFull(ctx context.Context, y *cycle) error {
	y.kind, y.unfinished, y.freedBefore = cycleRescue, false, c.home.Counters.Freed()
	var renewedBy time.Time
	for {
		var outcome error
		err := c.integrity.InTask(ctx, &c.task, func(ctx context.Context) error {
			outcome = c.current.runRequested(ctx, y)
			return outcome
		})
		if outcome == destage.ErrRenewing { // otherwise err says why the volume has stopped, if it has
			err, renewedBy = outcome, cmp.Or(renewedBy, time.Now().Add(c.env.CommandWait))
		}
		if err != destage.ErrRenewing && !errors.Is(err, work.ErrStandby) || !time.Now().Before(renewedBy) {
			return err
		}
		if err := backoff.Sleep(ctx, work.RetryFirst); err != nil {
			return err
		}
	}
}

// rescue frees what it can, and schedules the next automatic attempt.
func (y *cycle) rescue(ctx context.Context) error {
	c, r := y.c, &y.c.rescuer
	freeing, sweeps, deleted := c.destage.LastFreeing(), c.sweeps.Load(), y.report.DeletedBytes
	if !y.requested {
		y.freedBefore = c.home.Counters.Freed()
	}
	err := y.rescueRounds(ctx)
	if err == destage.ErrRenewing {
		return err
	}
	if r.holding {
		r.holding = false
		c.destage.Release()
	}
	if y.DryRun {
		return err
	}
	if y.report.DeletedBytes > deleted || r.notBefore.IsZero() {
		r.retry = backoff.New(c.opt.Idle, time.Hour)
	}
	r.wanted, r.freeing, r.sweeps, r.notBefore = false, freeing, sweeps, time.Now().Add(r.retry.Next())
	if y.report.DeletedBytes > deleted {
		c.home.Gate.Reset() // end the backoff of the bucket's volumes
	}
	switch {
	case !errors.Is(err, objectstore.ErrFull):
		return err
	case c.home.Counters.Freed() > y.freedBefore:
		return nil
	}
	return fmt.Errorf("the bucket's reserve is too small for the uploads that would free space: %w", err)
}

// rescueRounds alternates between deleting what is dead and making more objects dead.
func (y *cycle) rescueRounds(ctx context.Context) error {
	c, r := y.c, &y.c.rescuer
	y.readRetention(ctx)
	rounds, futile, least := 0, 0, int64(math.MaxInt64) // least: stored bytes before any round
	for {
		var in *inventory
		var plan *rescuePlan
		err := c.cycles.Do(ctx, func(ctx context.Context) (err error) {
			if in, err = y.sweep(ctx); err == nil && !y.DryRun && !y.retention.KeepsDeleted {
				plan, err = y.planRescue(ctx, in)
			}
			return err
		})
		freed := c.home.Counters.Freed() - y.freedBefore
		dirty, _ := c.host.Backlog()
		switch attached := c.home.Writer() != nil; {
		case errors.Is(err, work.ErrOpening) && !attached && !y.DryRun: // the map is complete once it is
		case err != nil:
			return err
		case y.DryRun:
			y.report.DeletedObjects, y.report.DeletedBytes = in.dead.objects+in.waiting.objects, in.dead.bytes+in.waiting.bytes
			return nil
		case plan == nil, c.collectable() != nil:
			return nil
		case in.dead.bytes > 0 && (rounds > 0 || !y.requested): // their grace period comes first
			return nil
		case freed > dirty+rescueObjects*c.env.MaxObjectBytes:
			y.unfinished = true
			return nil
		case r.holding && c.destage.HeadReady():
			if in.usage.StoredBytes < least {
				least, futile = in.usage.StoredBytes, 0
			} else if futile++; futile == futileRounds {
				return nil
			}
			if err := y.runRound(ctx, in, plan, freed); err != nil {
				return err
			}
			rounds++
			continue
		}
		if !r.holding {
			r.holding = true
			c.destage.Hold()
		}
		if err := c.destage.OpenHead(ctx); err != nil {
			return err
		}
	}
}

// reserveWanted returns the reserve that a rescue of this volume needs, or 0 unless that has grown.
func (j *job) reserveWanted() int64 {
	c := j.c
	need := min(c.home.ObjectBytes.Load()/reserveShare, reserveObjects*c.env.MaxObjectBytes) + 2*c.home.Tail().CheckpointBytes
	if c.opt.Reserve == nil || need <= max(j.reserved+j.reserved/4, reserve.MinBytes) || c.destage.Failing() {
		return 0
	}
	return need
}
