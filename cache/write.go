package cache

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/internal/hostshare"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// The path of a write, top to bottom: Reserve (dirty budget, journal space, memory) →
// the transport fills the buffers → Commit: submit gives the LSN and queues it in the journal →
// the journal writes and syncs, in the goroutine of the command if it has nothing else to do, publishes to the dirty map (Engine.Synced) →
// Commit returns once the level due is reached.
//
// A write becomes readable when it is at `local`, or, under ack=memory, when it is acknowledged: a reader
// never sees what a crash may still take away, except where the policy says so. What ack=memory has
// acknowledged ahead of the journal is bounded for all volumes together (Engine.ahead).

// note is the payload of a journal Note: small state that has its place in the order
// of writes.
type note struct {
	Size     int64      `json:"size,omitempty"`     // the volume grew to this many bytes; takes an LSN
	Forget   bool       `json:"forget,omitempty"`   // the volume was dropped from this node; takes no LSN
	Begin    *beginning `json:"begin,omitempty"`    // an epoch of a volume that several nodes hold; takes an LSN
	Standing *Standing  `json:"standing,omitempty"` // of the node with such a volume; takes no LSN
	Clean    bool       `json:"clean,omitempty"`    // the engine was closed with nothing in flight; takes no LSN

	Unopened []uuid.UUID `json:"unopened,omitempty"` // with Clean: volumes that the engine had not opened, and the one before did not close

	// Generation goes with Standing, unless it is 1. It outlives the record that began the epoch.
	Generation uint64 `json:"generation,omitempty"`

	Superseded bool `json:"superseded,omitempty"` // with Forget: the records were set aside, which a flush must report

	Reported bool `json:"reported,omitempty"` // a flush has reported that writes were lost; takes an LSN if several nodes hold the volume
	Barrier  bool `json:"barrier,omitempty"`  // means nothing but that what comes before is synced; takes no LSN

	Relocate   bool                `json:"relocate,omitempty"` // reserves an LSN for an object of relocated data
	relocation *destage.Relocation // that data, on the node that made the note

	Snapshots *volumelog.TableEdit `json:"snapshots,omitempty"` // takes an LSN
}

// shared reports whether the note is one of the volume's records, the same on all nodes.
func (n *note) shared() bool {
	return (n.Size > 0 || n.Snapshots != nil || n.Begin != nil || n.Reported || n.Relocate) && !n.Forget && !n.Clean && !n.Barrier && n.Standing == nil
}

type epochKey struct{}

// InEpoch returns a context for commands that another node has taken for an epoch of a volume that several hold: in another one they write nothing, and end with ErrStandby.
func InEpoch(ctx context.Context, epoch uint64) context.Context {
	return context.WithValue(ctx, epochKey{}, epoch)
}

// EpochOf returns the epoch that InEpoch has set.
func EpochOf(ctx context.Context) (epoch uint64, ok bool) {
	epoch, ok = ctx.Value(epochKey{}).(uint64)
	return epoch, ok
}

func roundUp(n, to int64) int64 { return (n + to - 1) / to * to }

// chargeOf is what a record with so many bytes of payload takes of the dirty budget.
func chargeOf(payload int64) int64 { return max(roundUp(payload, blockBytes), blockBytes) }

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

// reserve takes dirty budget and journal space for one record, and memory for its
// payload. This is where back-pressure acts, and only here. share is nil unless the write awaits a
// host's data; it is released before a wait for room.
func (v *Volume) reserve(ctx context.Context, payload int64, share *hostshare.Claim) (*op, error) {
	office := v.offices.Load()
	if err := v.admitWrite(ctx); err != nil {
		return nil, err
	}
	if err := v.awaitUnlock(ctx); err != nil {
		return nil, err
	}
	if err := v.serving(); err != nil {
		return nil, err
	}
	if epoch, ok := EpochOf(ctx); ok && epoch != v.officeEpoch.Load() { // read after offices: see replicate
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
	defer v.waits.backpressure.addSince(time.Now())
	wait := v.e.opt.CommandWait
	if p.OnUnmet == Error {
		wait = v.e.opt.UnmetAfter
	}
	if v.replicated {
		var done context.CancelFunc
		ctx, done = v.whileServed(ctx)
		defer done()
	}
	err := o.take(ctx, time.Now().Add(wait))
	if err == nil {
		return o, nil
	}
	o.leave()
	switch {
	case errors.Is(context.Cause(ctx), ErrStandby):
		return nil, ErrStandby
	case errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil:
		v.writeRefused(chargeOf(payload))
		if v.policy.Load().OnUnmet == Error {
			return nil, fmt.Errorf("no room for a write in %s: %w", wait, ErrBudget)
		}
		return nil, fmt.Errorf("no room for a write in %s: %w", wait, ErrBusy)
	case errors.Is(err, journal.ErrFailed):
		return nil, fmt.Errorf("%w: %w", ErrJournal, err)
	}
	return nil, err
}

// submitLast is submit for who settles the op next: settle may have to do the journal's work.
func (o *op) submitLast(rec journal.Record, due Level) (LSN, error) { return o.submit(rec, due, true) }

// submit gives the op its place in the volume's order of writes and hands it to the journal. One lock is held over
// both, so that the order of LSNs is that of the journal. Under ack=memory the write is readable from here on, out of
// the memory in which it landed, and answered if due is no more than that; the journal may be in
// the middle of a sync. After an error the op is gone. For last, see submitLast.
func (o *op) submit(rec journal.Record, due Level, last bool) (LSN, error) {
	v := o.v
	o.arrived()
	rec.Volume = v.id
	if v.replicated {
		o.last = last
		return o.replicate(rec)
	}
	o.entry.Sum() // with no lock held
	v.mu.Lock()   // SetPolicy knows that what is early was submitted before it, Forget that nothing is submitted after it
	if err := v.serving(); err != nil {
		v.mu.Unlock()
		o.abandon()
		return 0, err
	}
	rec.Epoch = v.epoch
	lsn := v.next + 1
	rec.LSN = uint64(lsn)
	o.entry.Record, o.entry.User = rec, o
	o.early = o.ahead > 0 && v.policy.Load().Ack == Memory
	o.told = o.early && due == Memory
	o.entry.Patient = o.entry.Patient || o.told
	o.holders.Add(1)
	var err error
	if last && !o.told {
		o.lead, err = v.e.journal.SubmitToLead(&o.entry)
	} else {
		err = v.e.journal.Submit(&o.entry)
	}
	if err != nil {
		v.mu.Unlock()
		o.holders.Add(-1)
		o.abandon()
		return 0, fmt.Errorf("%w: %w", ErrJournal, err)
	}
	v.next = lsn
	if o.early {
		v.unsynced.push(lsn, o.mem)
		v.dirty.Insert(destage.ExtentOf(&rec, journal.Location{}, v.cfg.BlockSize))
		v.acked.advance(lsn, time.Now()) // what is readable counts as acknowledged
	} else {
		v.unsynced.push(lsn, nil)
	}
	v.mu.Unlock()
	return lsn, nil
}

// settle waits until the op is answered. The journal's answer is waited for whatever happens to the command: when settle
// returns, the write is visible or never will be, and a device that stalls holds the command.
func (o *op) settle() error {
	if !o.told && o.charge > 0 && o.batch.ready == nil { // notes and fences are not commands
		defer o.v.waits.journal.addSince(time.Now())
	}
	var err error
	if o.lead.Due() {
		o.v.e.journal.Lead(o.lead)
	}
	if !o.told {
		err = <-o.done
	}
	o.leave()
	return err
}

// finish waits until the op is answered and at the level due.
func (o *op) finish(ctx context.Context, due Level, lsn LSN) error {
	v, told, office, isNote := o.v, o.told, o.office, o.note != nil
	if err := o.settle(); err != nil || told {
		return err
	}
	var err error
	if isNote && due == Quorum { // the repair of a bucket takes notes, and new replicas may need it
		err = v.reachCommit(ctx, lsn)
	} else {
		err = v.reach(ctx, due, lsn)
	}
	if err != nil {
		return err
	}
	if v.replicated && office != v.offices.Load() { // the record at lsn may be another owner's by now
		return ErrStandby
	}
	v.assertReached(lsn)
	v.acked.advance(lsn, time.Now())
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

// Landing is the journal's own memory for one write. Exactly one of Commit and Abort
// ends it.
type Landing struct {
	o      *op
	off, n int64
}

// Reserve waits until a write of n bytes at off fits and returns the memory for it.
// off and n are bytes, multiples of the block size. ErrRange, ErrBusy, ErrBudget, or why the
// volume is not served.
func (v *Volume) Reserve(ctx context.Context, off, n int64) (*Landing, error) {
	if err := v.serving(); err != nil {
		return nil, err
	}
	if err := v.check(off, n); err != nil {
		return nil, err
	}
	if max := v.e.MaxWriteBytes(); n > max {
		return nil, fmt.Errorf("a write of %d bytes, at most %d go into one: %w", n, max, ErrRange)
	}
	o, err := v.reserveLanding(ctx, n)
	if err != nil {
		return nil, err
	}
	o.landing = Landing{o: o, off: off, n: n}
	return &o.landing, nil
}

// Buffers are page-aligned and together n bytes long.
func (l *Landing) Buffers() [][]byte { return l.o.mem.bufs }

// Abort gives the reservation back; nothing was written.
func (l *Landing) Abort() { l.o.abandon() }

// Commit writes the buffers and returns when the ack level, or the flush level if
// fua, is reached. A cancelled ctx ends the waiting for a level beyond the journal; the write
// is visible then, or never will be.
func (l *Landing) Commit(ctx context.Context, fua bool) error {
	o := l.o
	if o.batch.ready != nil {
		return o.finishBatched(ctx, fua)
	}
	due := o.v.Due(fua)
	lsn, err := o.submitLast(l.record(), due)
	if err != nil {
		return err
	}
	return o.finishWrite(ctx, due, lsn, fua)
}

func (l *Landing) record() journal.Record {
	return journal.Record{Kind: journal.KindData, Offset: uint64(l.off), Length: uint64(l.n), PayloadBytes: uint32(l.n)}
}

// Range is a range of bytes of a volume.
type Range struct{ Off, Len int64 }

// Deallocate makes the ranges read as zeros: metadata only, any size. It returns when the ack
// level, or the flush level if fua, is reached. The ranges take effect one by one, in order.
func (v *Volume) Deallocate(ctx context.Context, ranges []Range, fua bool) error {
	for _, r := range ranges {
		if err := v.check(r.Off, r.Len); err != nil {
			return err
		}
	}
	due := v.Due(fua)
	var last *op
	var lsn LSN
	for i, r := range ranges {
		o, err := v.reserve(ctx, 0, nil)
		var l LSN
		if err == nil {
			l, err = o.submit(journal.Record{Kind: journal.KindZero, Offset: uint64(r.Off), Length: uint64(r.Len)}, due, i == len(ranges)-1)
		}
		if err != nil {
			if last == nil {
				return notTaken(err)
			}
			_ = last.settle() // no outcome is open when the command ends, with the first error
			if errors.Is(err, ErrNotTaken) {
				return ErrStandby // the earlier ranges were taken
			}
			return err
		}
		if last != nil {
			last.leave() // the journal is in order: the last one is there when all are
		}
		last, lsn = o, l
	}
	if last == nil {
		return nil
	}
	if len(ranges) == 1 {
		return last.finishWrite(ctx, due, lsn, fua)
	}
	return last.finish(ctx, due, lsn)
}

// WriteSame writes block, one logical block, to every block of r: one block of
// payload, any size of range.
func (v *Volume) WriteSame(ctx context.Context, r Range, block []byte, fua bool) error {
	if err := v.check(r.Off, r.Len); err != nil {
		return err
	}
	v.mu.RLock()
	bs := int(v.cfg.BlockSize)
	v.mu.RUnlock()
	if len(block) != bs {
		return fmt.Errorf("a pattern of %d bytes for blocks of %d: %w", len(block), bs, ErrRange)
	}
	due := v.Due(fua)
	o, err := v.reserve(ctx, int64(len(block)), nil)
	if err != nil {
		return notTaken(err)
	}
	copy(o.mem.bufs[0], block)
	lsn, err := o.submitLast(journal.Record{Kind: journal.KindSame, Offset: uint64(r.Off), Length: uint64(r.Len), PayloadBytes: uint32(len(block))}, due)
	if err != nil {
		return err
	}
	return o.finishWrite(ctx, due, lsn, fua)
}

// logNote journals n and waits for the sync. Notes draw on the journal's own reserve:
// they are few, and none of them waits for room.
func (v *Volume) logNote(ctx context.Context, n note) error {
	o, err := v.noteOp(n)
	if err != nil {
		return err
	}
	due := v.noteLevel()
	lsn, err := o.submitLast(o.entry.Record, due)
	if err != nil {
		return err
	}
	return o.finish(ctx, due, lsn)
}

// noteLevel is the level at which a note counts as done.
func (v *Volume) noteLevel() Level {
	if v.replicated {
		return Quorum
	}
	return Local
}

// noteOp returns an op that journals n.
func (v *Volume) noteOp(n note) (*op, error) {
	if v.snaps.readOnly {
		return nil, ErrReadOnly
	}
	if n.Snapshots != nil || n.Size > 0 {
		if err := v.checkUnlocked(); err != nil {
			return nil, err
		}
	}
	b, err := json.Marshal(n)
	if err != nil {
		return nil, err
	}
	o := v.newOp()
	o.note, o.entry.Payload, o.office = &n, [][]byte{b}, v.offices.Load()
	o.entry.Record = journal.Record{Volume: v.id, Kind: journal.KindNote, PayloadBytes: uint32(len(b))}
	return o, nil
}

// logReported journals that a flush has reported the loss.
func (v *Volume) logReported(ctx context.Context) error {
	if v.replicated {
		return v.logNote(ctx, note{Reported: true})
	}
	return v.e.logOwn(ctx, v.id, note{Reported: true})
}
