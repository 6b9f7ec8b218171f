package cache

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/journal"
)

// This file has the steps of a write, in order:
//
//  1. Reserve takes dirty budget, journal space and memory. The transport fills the memory.
//  2. Commit or Submit chooses the level that is due, and who waits for it.
//  3. submit assigns the LSN, by itself or through the Replicator, and queues the record in the journal.
//  4. The journal syncs the record, Engine.Synced makes it readable, and journaled tells the waiter.
//  5. finish waits for any level beyond the journal, and acknowledges the write.
//
// Only with ack=memory is a write readable before its sync, from step 3 on.

// Landing is the journal's own memory for one write. Exactly one of Commit and Abort
// ends it.
type Landing struct {
	o      *op
	off, n int64
	place  windowPlace
}

// Reserve waits until a write of n bytes at off fits and returns the memory for it.
// off and n are bytes, multiples of the block size. ErrRange, ErrBusy, ErrBudget, or why the
// volume is not served.
func (v *Volume) Reserve(ctx context.Context, off, n int64) (*Landing, error) {
	return v.reserveWrite(ctx, off, n, false)
}

// ReserveFUA is Reserve for a write that will be committed with fua. At flush=object it also waits
// until the link to the bucket can carry the write in time.
func (v *Volume) ReserveFUA(ctx context.Context, off, n int64) (*Landing, error) {
	return v.reserveWrite(ctx, off, n, true)
}

func (v *Volume) reserveWrite(ctx context.Context, off, n int64, fua bool) (*Landing, error) {
	if err := v.serving(); err != nil {
		return nil, err
	}
	if err := v.check(off, n); err != nil {
		return nil, err
	}
	if max := v.e.MaxWriteBytes(); n > max {
		return nil, fmt.Errorf("a write of %d bytes, at most %d go into one: %w", n, max, ErrRange)
	}
	place, err := v.enterWindow(ctx, Range{off, n}, fua)
	if err != nil {
		return nil, err
	}
	o, err := v.reserveLanding(ctx, off, n)
	if err != nil {
		v.leaveWindow(place)
		return nil, err
	}
	o.landing = Landing{o: o, off: off, n: n, place: place}
	return &o.landing, nil
}

// Buffers are page-aligned and together n bytes long.
func (l *Landing) Buffers() [][]byte { return l.o.mem.bufs }

// Abort gives the reservation back; nothing was written.
func (l *Landing) Abort() {
	l.o.v.leaveWindow(l.place)
	l.o.abandon()
}

// check refuses a range that is not within the volume or not aligned.
func (v *Volume) check(off, n int64) error {
	v.mu.RLock()
	bs := int64(v.cfg.BlockSize)
	v.mu.RUnlock()
	if off < 0 || n <= 0 || off%bs != 0 || n%bs != 0 || off > v.size.Load()-n {
		return fmt.Errorf("%d bytes at %d: %w", n, off, ErrRange)
	}
	return nil
}

// Due is the level that a command must reach before it is answered.
func (v *Volume) Due(fua bool) Level {
	p := v.policy.Load()
	if fua {
		return p.Flush
	}
	return p.Ack
}

// waiter says who learns that the journal has synced a record. It is fixed once the record is queued.
type waiter uint8

const (
	caller    waiter = iota // the command, which has other work first
	committer               // the command, which waits at once, and so can commit for an idle journal
	callback                // the function that was passed to Submit
	nobody                  // the record was acknowledged from memory, or belongs to no command
)

// Commit writes the buffers and returns when the ack level, or the flush level if
// fua, is reached. A cancelled ctx ends the waiting for a level beyond the journal; the write
// is visible then, or never will be.
func (l *Landing) Commit(ctx context.Context, fua bool) error {
	v, place := l.o.v, l.place // the op may be reused once it has ended
	err := l.commit(ctx, fua)
	v.adaptWindow(place, err)
	v.leaveWindow(place)
	return err
}

func (l *Landing) commit(ctx context.Context, fua bool) error {
	o := l.o
	if o.waiter != callback {
		if _, err := o.submit(l.record(), o.v.Due(fua), committer); err != nil {
			return err
		}
	}
	return o.finishWrite(ctx, fua)
}

// Submit is the first half of Commit, and does not wait. If it returns true, ready is called once,
// possibly before Submit returns, and must not block or call the engine. The caller then calls
// Commit, which does not wait if reached is true.
//
// If Submit returns false and no error, the write cannot be batched, and nothing was done. An error
// ends the Landing.
func (l *Landing) Submit(fua bool, ready func(reached bool)) (_ Batch, submitted bool, err error) {
	o, v := l.o, l.o.v
	due, b := v.Due(fua), Batch{v.e.journal, v.sender()}
	if due == Object || l.place.bytes > 0 || due == Memory && !v.replicated || v.lost.Load() || due == Quorum && v.isDegraded(0) {
		return b, false, nil
	}
	o.batch, o.entry.Patient = batched{ready: ready, since: time.Now()}, true
	_, err = o.submit(l.record(), due, callback)
	return b, err == nil, err
}

func (l *Landing) record() journal.Record {
	return journal.Record{Kind: journal.KindData, Offset: uint64(l.off), Length: uint64(l.n), PayloadBytes: uint32(l.n)}
}

// submit assigns the record's LSN and queues it in the journal. An error ends the op.
func (o *op) submit(rec journal.Record, due Level, w waiter) (lsn LSN, err error) {
	o.arrived()
	rec.Volume = o.v.id
	o.entry.Record, o.due, o.waiter = rec, due, w
	if o.v.replicated {
		lsn, err = o.appendReplicated()
	} else {
		lsn, err = o.appendAlone()
	}
	if err != nil {
		o.abandon()
	}
	return lsn, err
}

// appendAlone holds one lock while it assigns the LSN and queues the record, so both have the same order.
// SetPolicy and Forget take that lock to separate earlier writes from later ones.
func (o *op) appendAlone() (LSN, error) {
	v := o.v
	o.entry.Sum()
	v.mu.Lock()
	defer v.mu.Unlock()
	if err := v.serving(); err != nil {
		return 0, err
	}
	lsn := v.next + 1
	o.entry.Epoch, o.entry.LSN = v.epoch, uint64(lsn)
	rec, fromMemory := o.entry.Record, o.ahead > 0 && v.policy.Load().Ack == Memory
	if fromMemory && o.due == Memory {
		o.waiter, o.entry.Patient = nobody, true
	}
	if _, err := o.enqueue(o.waiter == committer); err != nil {
		return 0, fmt.Errorf("%w: %w", ErrJournal, err)
	}
	v.next = lsn
	if !fromMemory {
		v.unsynced.push(lsn, nil)
		return lsn, nil
	}
	v.unsynced.push(lsn, o.mem)
	v.dirty.Insert(destage.ExtentOf(&rec, journal.Location{}, v.cfg.BlockSize))
	v.acked.advance(lsn, time.Now()) // what is readable counts as acknowledged
	return lsn, nil
}

// appendReplicated passes the record to the Replicator, which calls Journal and sends it to the replicas.
func (o *op) appendReplicated() (_ LSN, err error) {
	if o.office != o.v.offices.Load() { // another node may have taken the same write since, and newer ones
		return 0, ErrNotTaken
	}
	o.entry.TakeDigest()
	if batcher, ok := o.v.rep.(BatchReplicator); ok && o.waiter == callback {
		err = batcher.Queue(o)
	} else {
		err = o.v.rep.Append(o)
	}
	if err != nil {
		return 0, o.v.notTaken(err)
	}
	return LSN(o.entry.LSN), nil
}

// Journal implements Entry. A replica's records enter the path here.
//
// A note has no reservation, and an error would fail the replica, so a full journal grows. Waiting for
// its queue to drain would deadlock, because its callbacks need the Replicator's lock.
func (o *op) Journal(epoch uint64, lsn LSN, mark uint64, mayLead bool) (lead journal.Lead, err error) {
	v, w := o.v, o.waiter
	o.entry.Epoch, o.entry.LSN, o.mark = epoch, uint64(lsn), mark
	o.entry.CommitLag = commitLag(lsn, v.journaledCommitPoint())
	var stopped error
	err = v.e.extended(func() (err error) {
		v.mu.Lock()
		defer v.mu.Unlock()
		if err := v.over(); err != nil && (!errors.Is(err, ErrFenced) || !o.repeatsStandingLocked()) {
			stopped = err
			return nil
		}
		v.next = lsn
		if o.note == nil || o.note.Standing == nil {
			v.inFlight.add(o)
		}
		lead, err = o.enqueue(mayLead && (w == committer || w == nobody))
		return err
	})
	if err != nil {
		stopped = fmt.Errorf("%w: %w", ErrJournal, err)
	}
	if w == nobody && stopped != nil {
		o.abandon()
	} else if w == nobody {
		o.leave()
	}
	return lead, stopped
}

// enqueue gives the journal the record, and a hold on the op. With mayLead, an idle journal leaves the
// commit to the caller.
func (o *op) enqueue(mayLead bool) (lead journal.Lead, err error) {
	o.entry.User = o
	o.holders.Add(1)
	if mayLead {
		lead, err = o.v.e.journal.SubmitToLead(&o.entry)
		o.lead = lead
	} else {
		err = o.v.e.journal.Submit(&o.entry)
	}
	if err != nil {
		o.holders.Add(-1)
	}
	return lead, err
}

// journaled passes the journal's result to the waiter. A callback at `quorum` first waits for the replicas.
func (o *op) journaled(err error, now time.Time) {
	if o.waiter == nobody {
		return
	}
	if o.done <- err; o.waiter != callback {
		return
	}
	b := &o.batch
	o.v.waits.journal.add(now.Sub(b.since))
	b.lsn, b.since = LSN(o.entry.LSN), now
	if err == nil && o.due == Quorum {
		o.v.uncommitted.add(o)
	} else {
		o.wake(err == nil)
	}
}

// finishWrite is finish for a write of one record, whose outcome the next owner can find after a failover.
func (o *op) finishWrite(ctx context.Context, fua bool) error {
	attempt := Attempt{Epoch: o.entry.Epoch, LSN: LSN(o.entry.LSN), FUA: fua}
	replicated := o.v.replicated
	err := o.finish(ctx)
	if err != nil && (errors.Is(err, ErrStandby) || replicated && IsDiskFailure(err)) {
		return &InDoubtError{attempt, err}
	}
	return err
}

// finish waits until the record has reached the level that is due, and ends the op.
func (o *op) finish(ctx context.Context) error {
	v, w, due, lsn := o.v, o.waiter, o.due, LSN(o.entry.LSN)
	term, isNote, reached := o.office, o.note != nil, o.batch.reached
	err := o.awaitJournal()
	switch {
	case err != nil, w == nobody:
		return err
	case reached: // even if a failover has since reset the watermarks
	case isNote && due == Quorum: // the repair of a bucket takes notes, and new replicas may need it
		err = v.reachCommit(ctx, lsn)
	default:
		err = v.reach(ctx, due, lsn)
	}
	if err != nil {
		return err
	}
	if v.replicated && term != v.offices.Load() { // the record at lsn may be another owner's by now
		return ErrStandby
	}
	if !isNote && v.current() != nil { // the lease may have lapsed while the journal synced
		return ErrStandby
	}
	v.assertReached(lsn)
	v.acked.advance(lsn, time.Now())
	return nil
}

// awaitJournal returns the journal's result, and ends the op. It cannot be cancelled: afterwards the write
// is readable or never will be.
func (o *op) awaitJournal() error {
	defer o.leave()
	if o.waiter == nobody {
		return nil
	}
	if o.waiter != callback && o.charge > 0 { // notes are not commands
		defer o.v.waits.journal.addSince(time.Now())
	}
	if o.lead.Due() {
		o.v.e.journal.Lead(o.lead)
	}
	return <-o.done
}
