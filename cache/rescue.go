package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/reserve"
	"github.com/isergate/isergate/objectstore/volumelog"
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

// errRenewing ends a rescue that continues in the volume's next epoch.
var errRenewing = fmt.Errorf("the volume is starting a new epoch: %w", ErrBusy)

// rescuer is the state of a volume's rescues. It outlasts epochs, because a rescue may end one.
type rescuer struct {
	callers atomic.Int32 // of Collect, who continue their rescue themselves

	renewing bool // guarded by Volume.mu: the journal may lack the fence record of Volume.epoch

	// The rest belongs to the collector's goroutine.
	holding   bool // destage is stopped
	wanted    bool // an ordinary cycle has found the store full
	retry     backoff.Backoff
	notBefore time.Time
	freeing   LSN   // destager.lastFreeing at the last rescue
	sweeps    int64 // likewise
}

// nextRescue is collector.next while the store is full.
func (c *collector) nextRescue(now time.Time) (cycleKind, time.Time) {
	v, r := c.v, &c.v.collection.rescuer
	poll := now.Add(max(v.e.opt.Collection.Idle, time.Second))
	switch {
	case r.callers.Load() > 0, v.serving() != nil:
		return cycleNone, poll
	case r.holding:
		return cycleRescue, now
	case v.collectable() != nil:
		return cycleNone, poll
	}
	at := earliest(cmp.Or(r.notBefore, now), c.nextDelete)
	if v.destage.lastFreeing() > r.freeing || v.collection.sweeps.Load() != r.sweeps {
		at = now
	}
	if at.Before(c.notBefore) {
		at = c.notBefore
	}
	if at.After(poll) {
		return cycleNone, poll
	}
	return cycleRescue, at
}

// collectWhileFull runs y as a rescue, in as many epochs as that takes.
func (v *Volume) collectWhileFull(ctx context.Context, y *cycle) error {
	y.kind, y.unfinished, y.freedBefore = cycleRescue, false, v.home.freed()
	var renewedBy time.Time
	for {
		var outcome error
		err := v.inLoop(ctx, v.collection.requests, func(ctx context.Context) error {
			outcome = v.collection.current.runCycle(ctx, y)
			return outcome
		})
		if outcome == errRenewing { // otherwise err says why the volume has stopped, if it has
			err, renewedBy = outcome, cmp.Or(renewedBy, time.Now().Add(v.e.opt.CommandWait))
		}
		if err != errRenewing && !errors.Is(err, ErrStandby) || !time.Now().Before(renewedBy) {
			return err
		}
		if err := backoff.Sleep(ctx, turnFirst); err != nil {
			return err
		}
	}
}

// rescue frees what it can, and schedules the next automatic attempt.
func (c *cycle) rescue(ctx context.Context) error {
	v, r := c.v, &c.v.collection.rescuer
	freeing, sweeps, deleted := v.destage.lastFreeing(), v.collection.sweeps.Load(), c.report.DeletedBytes
	if !c.requested {
		c.freedBefore = v.home.freed()
	}
	err := c.rescueRounds(ctx)
	if err == errRenewing {
		return err
	}
	if r.holding {
		r.holding = false
		if v.destage.isIdle() && v.settingsStored() { // no upload is left to find out
			v.destageWorks()
		}
		v.destage.uploading.resume()
	}
	if c.DryRun {
		return err
	}
	if c.report.DeletedBytes > deleted || r.notBefore.IsZero() {
		r.retry = backoff.New(v.e.opt.Collection.Idle, time.Hour)
	}
	r.wanted, r.freeing, r.sweeps, r.notBefore = false, freeing, sweeps, time.Now().Add(r.retry.Next())
	if c.report.DeletedBytes > deleted {
		v.outlet.note(nil, true, time.Time{}) // end the backoff of the bucket's volumes
	}
	switch {
	case !errors.Is(err, objectstore.ErrFull):
		return err
	case v.home.freed() > c.freedBefore:
		return nil
	}
	return fmt.Errorf("the bucket's reserve is too small for the uploads that would free space: %w", err)
}

// rescueRounds alternates between deleting what is dead and making more objects dead.
func (c *cycle) rescueRounds(ctx context.Context) error {
	v, r := c.v, &c.v.collection.rescuer
	c.readRetention(ctx)
	rounds, futile, least := 0, 0, int64(math.MaxInt64) // least: stored bytes before any round
	for {
		var in *inventory
		var plan *rescuePlan
		err := v.collection.work.do(ctx, func(ctx context.Context) (err error) {
			if in, err = c.sweep(ctx); err == nil && !c.DryRun && !c.retention.KeepsDeleted {
				plan, err = c.planRescue(ctx, in)
			}
			return err
		})
		freed := v.home.freed() - c.freedBefore
		switch attached := v.home.writer.Load() != nil; {
		case errors.Is(err, ErrOpening) && !attached && !c.DryRun: // the map is complete once it is
		case err != nil:
			return err
		case c.DryRun:
			c.report.DeletedObjects, c.report.DeletedBytes = in.dead.objects+in.waiting.objects, in.dead.bytes+in.waiting.bytes
			return nil
		case plan == nil, v.collectable() != nil:
			return nil
		case in.dead.bytes > 0 && (rounds > 0 || !c.requested): // their grace period comes first
			return nil
		case freed > v.Status().DirtyBytes+rescueObjects*v.e.opt.MaxObjectBytes:
			c.unfinished = true
			return nil
		case r.holding && attached && v.logAtRest() && v.settingsStored():
			if in.usage.StoredBytes < least {
				least, futile = in.usage.StoredBytes, 0
			} else if futile++; futile == futileRounds {
				return nil
			}
			if err := c.runRound(ctx, in, plan, freed); err != nil {
				return err
			}
			rounds++
			continue
		}
		if err := c.takeLog(ctx); err != nil {
			return err
		}
	}
}

// freed returns the bytes that the volume has deleted, less those that it has uploaded.
func (h *home) freed() int64 { return h.counters.deleted.Load() - h.counters.uploaded.Load() }

// takeLog stops destage and opens the epoch, so that the caller can put the log's next object.
func (c *cycle) takeLog(ctx context.Context) error {
	v, r := c.v, &c.v.collection.rescuer
	if !r.holding {
		r.holding = true
		v.destage.uploading.pause()
	}
	if !v.logAtRest() {
		v.renewEpoch()
		_ = backoff.Sleep(ctx, v.e.opt.CommandWait) // ctx ends with the epoch
		return errRenewing
	}
	return v.home.uploads.do(reserve.Use(ctx, reserve.PurgeBytes), func(ctx context.Context) error {
		if v.home.writer.Load() == nil {
			if err := v.attach(ctx); err != nil {
				return cmp.Or(v.hopeless(err), err)
			}
			v.destage.opened()
		}
		if v.settingsStored() {
			return nil
		}
		return v.storeSettings(ctx)
	})
}

// logAtRest reports whether every sequence number that the epoch has used is in the home map. The
// others are bound to their objects for ever, because a put may arrive at any later time. The
// caller is destage, or has stopped it.
func (v *Volume) logAtRest() bool {
	d, w, at := &v.destage, v.home.writer.Load(), v.home.position()
	d.mu.Lock()
	defer d.mu.Unlock()
	return w == nil || d.sent == 0 && at.Position == volumelog.Position{Epoch: w.Epoch(), Seq: d.nextSeq}
}

// renewEpoch ends destage soon, and starts it in a new epoch. As after a crash, that epoch's fence
// gives up the objects that are not stored yet.
func (v *Volume) renewEpoch() {
	if !v.replicated {
		v.destage.endEpoch()
	} else if r, ok := v.rep.(interface{ Renew() }); ok {
		r.Renew()
	}
}

// nextEpoch starts the next epoch of a standalone volume, while it is served and destage has ended.
func (v *Volume) nextEpoch(ctx context.Context) error {
	d, r := &v.destage, &v.collection.rescuer
	v.home.detach()
	d.flights, d.identity = nil, volumelog.NewIdentity(v.e.opt.Node)
	v.mu.Lock()
	d.mu.Lock()
	v.epoch, r.renewing = v.epoch+1, true
	d.began, d.hello = v.next, true
	for ; d.sent > 0; d.sent-- {
		d.unsent += int64(d.queue.at(d.sent - 1).rec.PayloadBytes)
	}
	d.mu.Unlock()
	v.mu.Unlock()
	var o *op
	if err := v.e.extended(func() (err error) { o, err = v.fence(); return err }); err != nil {
		return err
	}
	if err := o.fenced(ctx); err != nil {
		return err
	}
	v.mu.Lock()
	r.renewing = false
	v.mu.Unlock()
	v.e.space.wake() // it releases nothing of the volume until the map is saved in this epoch
	return nil
}

// growReserve has the bucket's reserve keep up with what a rescue of this volume needs.
func (c *collector) growReserve(ctx context.Context) {
	v, opt := c.v, &c.v.e.opt
	need := min(v.home.objectBytes.Load()/reserveShare, reserveObjects*opt.MaxObjectBytes) + 2*v.home.logTail().checkpointBytes
	if opt.Collection.Reserve != nil && need > max(c.reserved+c.reserved/4, reserve.MinBytes) && !v.destage.isFailing() {
		c.reserved = need
		opt.Collection.Reserve(ctx, v.bucket(), need)
	}
}
