package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/internal/hostshare"
)

// A write takes what belongs to its volume (dirty budget), and then what all volumes share (memory,
// journal space). Each volume has at most one write waiting for the latter, so volumes take turns however
// deep their queues are.

// smallWriteBytes is the largest write that may use the last eighth of the arena.
const smallWriteBytes = 64 << 10

// class is what room in the journal the volume's new writes take.
func (v *Volume) class() journal.Class {
	c := journal.Needed
	if v.replicated {
		c = journal.Shared
	}
	if v.heavy() {
		c |= journal.Heavy
	}
	return c
}

// heavy reports whether the volume has so much dirty data that it must leave room to the others.
func (v *Volume) heavy() bool {
	used, _, _ := v.budget.usage()
	return used > 2*v.e.opt.MaxObjectBytes && v.e.open.Load() > 1
}

func roundUp(n, to int64) int64 { return (n + to - 1) / to * to }

// chargeOf is what a record with so many bytes of payload takes of the dirty budget.
func chargeOf(payload int64) int64 { return max(roundUp(payload, blockBytes), blockBytes) }

// reserve takes dirty budget and journal space for one record, and memory for its
// payload. This is where back-pressure acts, and only here. share is nil unless the write awaits a
// host's data; it is released before a wait for room.
func (v *Volume) reserve(ctx context.Context, payload int64, share *hostshare.Claim) (*op, error) {
	return v.reserveFor(ctx, Range{Off: -1, Len: payload}, share)
}

// reserveFor is reserve for a write whose offset is known, so that it is recognized if it is repeated.
func (v *Volume) reserveFor(ctx context.Context, write Range, share *hostshare.Claim) (*op, error) {
	payload, office := write.Len, v.offices.Load()
	if err := v.admitWrite(ctx); err != nil {
		return nil, err
	}
	if err := v.awaitUnlock(ctx); err != nil {
		return nil, err
	}
	if err := v.serving(); err != nil {
		return nil, err
	}
	if epoch, ok := EpochOf(ctx); ok && epoch != v.officeEpoch.Load() { // read after offices: see appendReplicated
		return nil, ErrStandby
	}
	if stalled := v.e.journal.Stalled(); stalled > v.e.opt.UnmetAfter {
		v.contractUnmet(Local, v.local.get().LSN, false)
		return nil, fmt.Errorf("%s: %w", v.e.describeStall(stalled.Round(time.Second)), ErrBusy)
	}
	if v.e.space.fileDeleted.Load() {
		return nil, fmt.Errorf("a file of the journal was deleted: %w", ErrBusy)
	}
	o := v.newOp()
	o.charge, o.space, o.class, o.office = chargeOf(payload), payload, v.class(), office
	if payload > smallWriteBytes {
		o.large = payload
	}
	p := v.policy.Load()
	if p.Ack == Memory && share == nil {
		o.ahead = o.charge
	}
	if o.takeNow() {
		return o, nil
	}
	if share != nil {
		share.Release()
	}
	defer v.waits.backpressure.end(v.waits.backpressure.begin())
	wait := v.e.opt.CommandWait
	if p.OnUnmet == Error {
		wait = v.e.opt.UnmetAfter
	}
	if v.replicated {
		var done context.CancelFunc
		ctx, done = v.whileServed(ctx)
		defer done()
	}
	now, first := time.Now(), v.pacing.retried.Take(write)
	o.wait.since = first
	err := o.take(ctx, now.Add(wait))
	if err == nil {
		return o, nil
	}
	o.leave()
	switch {
	case errors.Is(context.Cause(ctx), ErrStandby):
		return nil, ErrStandby
	case errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil:
		v.writeRefused(chargeOf(payload))
		v.pacing.retried.Add(write, cmp.Or(first, now))
		if v.policy.Load().OnUnmet == Error {
			return nil, fmt.Errorf("no room for a write in %s: %w", wait, ErrBudget)
		}
		return nil, fmt.Errorf("no room for a write in %s: %w", wait, ErrBusy)
	case errors.Is(err, journal.ErrFailed):
		return nil, fmt.Errorf("%w: %w", ErrJournal, err)
	}
	return nil, err
}

// takeNow takes what the op needs if there is no need to wait for any of it.
func (o *op) takeNow() bool {
	v := o.v
	if o.delayed() || !v.budget.tryAcquire(o.charge) {
		return false
	}
	if o.takeSharedNow() {
		return true
	}
	v.budget.release(o.charge)
	return false
}

func (o *op) takeSharedNow() bool {
	e := o.v.e
	if o.large > 0 && !e.large.tryAcquire(o.large) {
		return false
	}
	if o.ahead > 0 && !e.ahead.tryAcquire(o.ahead) {
		e.giveShared(o.large, 0)
		return false
	}
	if !o.takeRoomNow() {
		e.giveShared(o.large, o.ahead)
		return false
	}
	return true
}

// giveShared returns bytes of Engine.large and Engine.ahead.
func (e *Engine) giveShared(large, ahead int64) {
	if large > 0 {
		e.large.release(large)
	}
	if ahead > 0 {
		e.ahead.release(ahead)
	}
}

// reserveLanding is reserve for a write whose data may have to come from a host. It holds the host's
// share or waits for room, never both: a slow host must not hold room that it cannot use yet, and a
// stalled volume must not hold the share that the host's other volumes need.
func (v *Volume) reserveLanding(ctx context.Context, off, n int64) (*op, error) {
	session := hostshare.SessionOf(ctx, hostshare.FromHost)
	if session == nil {
		return v.reserveFor(ctx, Range{off, n}, nil)
	}
	share := v.e.fromHosts.Claim(session, n)
	for {
		if err := share.Take(ctx); err != nil {
			return nil, err
		}
		if v.snaps.hold.Load() != nil || v.lockedOut() != nil {
			share.Release()
		}
		o, err := v.reserveFor(ctx, Range{off, n}, &share)
		if err != nil {
			share.Release()
			return nil, err
		}
		if share.TryTake() {
			o.awaited = share
			return o, nil
		}
		o.abandon()
	}
}

// arrived is called when the write's data is in memory. Engine.ahead is too small to be held while a
// host sends, so such a write takes it only now. If it is used up, the write is answered after its sync.
func (o *op) arrived() {
	if !o.awaited.Taken() {
		return
	}
	o.awaited.Release()
	if o.v.policy.Load().Ack == Memory && o.v.e.ahead.tryAcquire(o.charge) {
		o.ahead = o.charge
	}
}

// takeRoomNow takes room in the journal and memory if there are both.
func (o *op) takeRoomNow() bool {
	if !o.v.e.journal.TryReserve(o.space, o.class) {
		return false
	}
	if o.space == 0 {
		return true
	}
	if bufs := o.v.e.arena.TryAlloc(o.space); bufs != nil {
		o.land(bufs)
		return true
	}
	o.v.e.journal.Unreserve(o.space)
	return false
}

// take waits for what the op needs, until the deadline, which shows as context.DeadlineExceeded.
func (o *op) take(ctx context.Context, deadline time.Time) (err error) {
	v := o.v
	if err := o.pace(ctx, deadline); err != nil {
		return err
	}
	if err := v.budget.acquire(ctx, &o.wait, deadline, o.charge); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			v.budget.release(o.charge)
		}
	}()
	if o.takeSharedNow() {
		return nil
	}
	if err := v.queueing.acquire(ctx, &o.wait, deadline, 1); err != nil {
		return err
	}
	defer v.queueing.release(1)
	o.wait.since = time.Time{} // volumes take turns
	return o.takeShared(ctx, deadline)
}

func (o *op) takeShared(ctx context.Context, deadline time.Time) error {
	e := o.v.e
	if o.large > 0 {
		if err := e.large.acquire(ctx, &o.wait, deadline, o.large); err != nil {
			return err
		}
	}
	if o.ahead > 0 {
		if err := e.ahead.acquire(ctx, &o.wait, deadline, o.ahead); err != nil {
			e.giveShared(o.large, 0)
			return err
		}
	}
	if o.class = o.v.class(); o.takeRoomNow() {
		return nil
	}
	err := o.takeRoom(ctx, deadline)
	if err != nil {
		e.giveShared(o.large, o.ahead)
	}
	return err
}

// takeRoom waits for room in the journal and for memory.
func (o *op) takeRoom(ctx context.Context, deadline time.Time) error {
	o.v.e.destage.WakeBacklog() // any volume with records may hold up the oldest segment
	defer o.v.e.space.spill.wantsRoom(o.v)()
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if err := o.v.e.journal.Reserve(ctx, o.space, o.class); err != nil || o.space == 0 {
		return err
	}
	bufs, err := o.v.e.arena.Alloc(ctx, o.space)
	if err != nil {
		o.v.e.journal.Unreserve(o.space)
		return err
	}
	o.land(bufs)
	return nil
}

func (o *op) land(bufs [][]byte) {
	o.mem = o.v.e.newPayload(bufs)
	o.entry.Payload, o.entry.Memory = bufs, o.mem
}

// abandon gives everything back; nothing was submitted.
func (o *op) abandon() {
	o.awaited.Release()
	if o.mem != nil {
		o.mem.leave()
	}
	if o.charge > 0 {
		o.v.e.journal.Unreserve(o.space)
		o.v.budget.release(o.charge)
		o.v.e.giveShared(o.large, o.ahead)
	}
	o.leave()
}
