package cache

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// replayed is what the journal holds of a volume that is not open yet.
type replayed struct {
	recs       destage.Replayed // consecutive LSNs
	seen       bool             // there is any record
	first      LSN              // of the oldest record, 0 if that is the fence of a new volume
	last       LSN              // of the newest record
	epoch      uint64           // the highest seen
	generation uint64           // of the newest fence record
	size       int64            // of the newest note about it
	forgotten  bool             // dropped from this node, and nothing came after
	damage     error            // the records do not follow each other
	lost       bool             // as of the newest fence, less what was reported since: writes were lost and no flush has said so
	lostKnown  bool             // lost is known from the journal
	open       bool             // no engine that had it open was closed after its last record
	segs       []segmentMark
	fences     fenceRecords
	detached   bool // it comes from Engine.Detach, not from the journal

	// Of a volume that several nodes hold.
	standing *Standing
	owner    uuid.UUID // of the newest fence record
	ended    uint64    // epoch of the newest end record
	commit   LSN       // the highest commit point that a record carries, within the log
}

// flagLost in a fence: acknowledged writes were lost, and no flush has said so yet.
const flagLost = 1

// noNote stands for the note of other records, which saves an allocation for each. It never changes.
var noNote note

// replay is called by the journal for each record, oldest first.
func (e *Engine) replay(rec journal.Record, loc journal.Location) error {
	e.clean = false
	n := &noNote
	if rec.Kind == journal.KindNote {
		n = new(note)
		if err := json.Unmarshal(rec.Note, n); err != nil {
			return fmt.Errorf("a note in the journal cannot be read: %w: was the data directory written by a newer version?", err)
		}
	}
	if rec.Volume == uuid.Nil {
		e.clean = n.Clean
		for id, r := range e.replayed {
			r.open = r.open && (!n.Clean || slices.Contains(n.Unopened, id))
		}
		return nil
	}
	id := uuid.UUID(rec.Volume)
	r := e.replayed[id]
	if r == nil {
		r = &replayed{}
		e.replayed[id] = r
	}
	switch {
	case n.Forget:
		*r = replayed{forgotten: true, lost: n.Superseded, lostKnown: n.Superseded}
		return nil
	case n.Reported && rec.LSN == 0:
		r.lost, r.lostKnown = false, true
		return nil
	case n.Standing != nil:
		if r.forgotten {
			*r = replayed{}
		}
		r.stands(n.Standing, loc.Segment)
		r.commit = max(r.commit, commitPointOf(&rec))
		r.generation = max(r.generation, n.Generation)
		return nil
	case n.Barrier:
		return nil
	}
	if r.forgotten && rec.Kind == journal.KindFence {
		*r = replayed{} // the volume came back from its bucket
	}
	if rec.Kind != journal.KindFence && rec.Epoch < r.epoch && r.standing == nil {
		return nil // it was on its way when its volume was forgotten, and came after another's fence
	}
	lsn := LSN(rec.LSN)
	if !r.seen {
		r.seen, r.first = true, lsn
	}
	r.open = true
	r.segs = noted(r.segs, loc.Segment, &rec)
	if rec.Kind == journal.KindFence {
		if lsn > r.last {
			r.recs = destage.Replayed{} // the journal was stale, and the volume went on from the end of the bucket
		}
		r.epoch, r.generation, r.last = rec.Epoch, rec.Offset, max(r.last, lsn)
		r.lost, r.lostKnown = rec.Flags&flagLost != 0, true
		r.fences = r.fences.with(standaloneFence(&rec))
		return nil
	}
	if r.recs.Len() > 0 && lsn != r.last+1 {
		r.damage = fmt.Errorf("the journal holds LSN %d of volume %s after LSN %d: %w", lsn, id, r.last, ErrDamaged)
	}
	r.last, r.epoch = lsn, max(r.epoch, rec.Epoch)
	r.commit = max(r.commit, commitPointOf(&rec))
	rec.Note = nil
	at := time.Unix(0, rec.Time)
	if rec.Kind == journal.KindNote {
		r.recs.Push(queued(&rec, loc, n, 0, at))
		r.size = max(r.size, n.Size)
		if b := n.Begin; b.isEnd() {
			r.ended = rec.Epoch
		} else if b != nil {
			r.generation, r.owner, r.lost, r.lostKnown = b.Generation, b.Node, b.Lost, true
			r.fences = r.fences.with(b.fence(&rec))
		}
		if n.Reported {
			r.lost, r.lostKnown = false, true
		}
	} else {
		r.recs.Push(queued(&rec, loc, nil, chargeOf(int64(rec.PayloadBytes)), at))
	}
	return nil
}

// stands takes a standing in its place among the records, as Volume.stood does.
func (r *replayed) stands(s *Standing, segment uint64) {
	if r.standing != nil && r.standing.Incarnation != s.Incarnation || s.End > r.last {
		r.recs, r.owner, r.fences = destage.Replayed{}, uuid.Nil, nil // the home map knows who came later
		r.commit = 0
	}
	r.commit = min(r.commit, s.End)
	r.recs.Truncate(uint64(s.End))
	r.fences = r.fences.upTo(s.End)
	r.seen, r.last, r.epoch, r.standing = true, s.End, s.BaseEpoch, s
	if n := r.recs.Len(); n > 0 {
		r.epoch = r.recs.At(n - 1).Epoch
	}
	r.segs = standIn(r.segs, segment, s.End)
}

// found returns what the journal holds of a volume that is not open yet. It stays in
// e.replayed, and keeps its segments, until register takes the volume in.
func (e *Engine) found(id uuid.UUID) *replayed {
	e.mu.Lock()
	defer e.mu.Unlock()
	if r := e.replayed[id]; r != nil {
		return r
	}
	return &replayed{}
}

// behind reports whether records are missing between at, the LSN of a home map, and what the journal
// holds: the map is older than the journal then.
func (r *replayed) behind(at LSN) bool {
	if r.recs.Len() > 0 {
		return LSN(r.recs.At(0).LSN) > at+1
	}
	return r.last > at
}

// needed: nobody may take what the journal holds of the volume for nothing.
func (r *replayed) needed() bool { return !r.forgotten && (r.recs.Len() > 0 || r.standing != nil) }

// Orphans are the volumes of which the journal holds records and that were not opened
// since the start.
func (e *Engine) Orphans() []uuid.UUID {
	e.mu.Lock()
	defer e.mu.Unlock()
	var ids []uuid.UUID
	for id, r := range e.replayed {
		if r.needed() {
			ids = append(ids, id)
		}
	}
	return ids
}

// Create makes a new volume and serves it. cfg.ID must be new.
func (e *Engine) Create(ctx context.Context, cfg VolumeConfig) (*Volume, error) {
	v, err := e.newVolume(cfg)
	if err != nil {
		return nil, err
	}
	if e.found(cfg.ID).needed() {
		return nil, fmt.Errorf("volume %s is in the journal already: open it or forget it", cfg.ID)
	}
	v.destage.ResumeSettings("")
	if err := e.register(v); err != nil {
		return nil, err
	}
	v.generation = 1
	if err = v.openHome(); err == nil {
		err = v.clearHome()
	}
	if err == nil {
		err = v.begin(ctx, 1)
	}
	if err != nil {
		v.discard()
		return nil, err
	}
	return v, nil
}

// Volume opens a volume that exists and begins a new epoch of it. When the home map is
// here, the volume is served at once, whatever the bucket does; else it is in StateOpening until
// the map is rebuilt from the bucket. See also Volume.AwaitBucket.
func (e *Engine) Volume(ctx context.Context, cfg VolumeConfig) (*Volume, error) {
	v, err := e.newVolume(cfg)
	if err != nil {
		return nil, err
	}
	r := e.found(cfg.ID)
	if r.damage != nil {
		return nil, r.damage
	}
	v.grow(r.size)
	if err := v.openHome(); err != nil {
		return nil, err
	}
	// Forget drops the map first, so a map beside a journal that has forgotten the volume shows the
	// journal to be the wrong one, unless its records were set aside.
	setAside := r.forgotten && r.lost
	meta := v.home.Saved()
	known := meta.Epoch != 0 && !meta.Loading && !setAside
	v.grow(meta.Size)
	v.destage.ResumeSettings(meta.Settings)
	v.generation = max(1, meta.Generation, r.generation)
	// The map is kept as evidence of a wrong journal until reconcileJournal has acted on it.
	olderJournal := known && r.olderThan(meta)
	if known && r.behind(LSN(meta.LSN)) {
		v.event("warning", "home_map_old", fmt.Sprintf("the home map ends at LSN %d and the journal begins after it: the map is older", meta.LSN))
		known = false
	}
	otherJournal := (known || olderJournal) && meta.Incarnation != e.journal.Incarnation()
	lost := ""
	switch {
	case !known && !r.seen && !r.forgotten:
		lost = "the home map and the journal were both replaced: acknowledged writes that were not uploaded are lost"
	case otherJournal:
		lost = fmt.Sprintf("the journal was replaced: acknowledged writes after LSN %d that were not uploaded are lost", meta.LSN)
		known = false // the bucket knows better than the map how far it got
	case olderJournal:
		lost = fmt.Sprintf("the journal ends at LSN %d and is older than the home map: later writes that were not uploaded are lost", r.last)
		known = false
	case (r.open || !r.seen && !e.clean) && cfg.Policy.Effective(cfg.WriteThrough).Ack == Memory:
		lost = fmt.Sprintf("the node stopped without closing the journal: writes after LSN %d that were acknowledged at memory and not flushed may be lost", max(r.last, LSN(meta.LSN)))
	}
	known = known && !r.contradicts(meta) // the bucket decides which of the two is wrong
	if lost != "" {
		v.generation++
	}
	v.lost.Store(lost != "" || (r.lostKnown && r.lost) || (!r.lostKnown && meta.Lost))
	v.segs.list = r.segs
	if err := e.register(v); err != nil {
		return nil, err
	}
	if lost != "" {
		v.event("error", "writes_lost", lost)
	}
	if !known {
		// What the journal holds counts as acknowledged from now on: a barrier waits for it.
		v.local.advance(r.last, time.Now())
		v.acked.advance(r.last, time.Now())
		// The next start may come before the map is whole, and believes the journal.
		if lost != "" && r.seen && !olderJournal && !otherJournal {
			if err := v.journalLoss(ctx, r); err != nil {
				return v, v.notBegun(err)
			}
		}
		go v.rebuild(r, lost != "")
		return v, nil
	}
	v.confirmed.Store(r.detached) // it has just been restored, and nothing was read from a disk
	if err := v.adopt(r); err != nil {
		v.stop(StateFailed, err)
		v.end()
		return v, nil
	}
	return v, v.begin(ctx, max(meta.Epoch, r.epoch)+1)
}

// adopt puts what the journal holds beyond the home map into the dirty map and the
// destage queue. Records must follow the home map without a gap.
func (v *Volume) adopt(r *replayed) error {
	at := v.homeLSN()
	if r.behind(at) {
		return fmt.Errorf("the journal begins after LSN %d, where the object store ends, and continues to %d: %w: the writes in between are missing; restore the volume from its bucket", at, r.last, ErrDamaged)
	}
	v.hold(r)
	return nil
}

// indexBits is what the number of a block of the largest volume leaves of 64 bits.
const indexBits = 30

// hold is adopt, whatever may be missing before the records.
func (v *Volume) hold(r *replayed) {
	at := v.homeLSN()
	now, next := time.Now(), max(at, r.last)
	if r.standing != nil {
		next, v.standing = r.last, *r.standing
	}
	v.mu.Lock()
	v.next, v.fences = next, slices.Clone(r.fences)
	v.snaps.storedLocked(v.home.At())
	var charge int64
	stored := 0
	byAddress := make([]uint64, 0, r.recs.Len())
	for i := range r.recs.Len() {
		p := r.recs.At(i)
		if LSN(p.LSN) <= at {
			stored++
			continue
		}
		v.snaps.journaledLocked(p.Edit(), LSN(p.LSN))
		p.At = now.Add(-max(0, now.Sub(p.At))) // on the monotonic clock: the other may have been ahead, or be set
		charge += p.Charge
		byAddress = append(byAddress, p.Offset/blockBytes<<indexBits|uint64(i))
	}
	slices.Sort(byAddress) // the map takes any order, and is many times faster in this one
	for _, key := range byAddress {
		v.insertDirty(r.recs.At(int(key % (1 << indexBits))))
	}
	v.destage.Adopt(&r.recs, stored)
	v.budget.force(charge)
	v.mu.Unlock()
	v.object.advance(at, v.home.At().Time)
	v.local.advance(next, now)
	v.acked.advance(next, now)
}

// fence has the journal say that the volume stands at its last LSN, in its epoch. It takes no LSN: the next write continues from it.
func (v *Volume) fence() (*op, error) {
	v.mu.Lock() // as in submit: what is submitted before it has no higher LSN
	defer v.mu.Unlock()
	if x := v.down.Load(); x != nil && x.Final() && x.State != work.Fenced {
		return nil, x.Err
	}
	if v.ctx.Err() != nil { // a fenced volume that was forgotten
		return nil, ErrClosed
	}
	o := v.newOp()
	o.entry.Record = journal.Record{Volume: v.id, Kind: journal.KindFence, Epoch: v.epoch, Offset: v.generation, LSN: uint64(v.next)}
	if writer := uint64(lineage.WriterOf(v.identity.Nonce)); writer <= math.MaxUint64-v.generation { // the journal adds the two
		o.entry.Record.Length = writer
	}
	if v.lost.Load() {
		o.entry.Record.Flags = flagLost
	}
	if _, err := o.enqueue(false); err != nil {
		o.leave()
		return nil, err
	}
	return o, nil
}

// fenced waits until a fence is synced.
func (o *op) fenced(ctx context.Context) (err error) {
	select {
	case err = <-o.done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	o.leave()
	return err
}

// begin starts an epoch: it is durable before anything is served in it.
func (v *Volume) begin(ctx context.Context, epoch uint64) error {
	v.mu.Lock()
	v.beginLocked(epoch, v.next)
	generation := v.generation
	v.mu.Unlock()
	var o *op
	err := v.e.extended(func() (err error) { o, err = v.fence(); return err })
	if err == nil {
		err = o.fenced(ctx)
	}
	if err == nil {
		// From here on an absent home map means a lost one, and another journal a lost journal.
		_, err = v.home.SaveUnless(ctx, func(m home.Meta) bool {
			return m.Fits(v.e.journal.Incarnation()) && m.Generation == generation
		})
	}
	if err != nil {
		return v.notBegun(err)
	}
	v.destage.Prepare()
	if err := v.serve(); err != nil {
		v.end()
		return err
	}
	go v.run(v.ctx)
	v.e.space.wake()
	return nil
}

// beginLocked enters an epoch whose writes follow began. The caller holds mu.
func (v *Volume) beginLocked(epoch uint64, began LSN) {
	v.epoch, v.began, v.identity = epoch, began, volumelog.NewIdentity(v.e.opt.Node)
	v.refused = false
	if w := v.home.Writer(); w != nil { // a restore or a clone has opened the epoch
		v.identity = w.Uploaded().Writer
	} else if f, _ := v.fences.from(epoch); f.epoch == epoch && f.owner.Nonce != uuid.Nil {
		v.identity = f.owner
	}
}

// notBegun takes a volume out of service whose epoch could not be begun.
func (v *Volume) notBegun(err error) error {
	v.stop(StateFailed, fmt.Errorf("cannot start epoch %d of volume %s: %w", v.ownership().Epoch, v.id, err))
	v.end()
	return err
}

// rebuild makes the home map anew from the bucket, then opens the volume.
func (v *Volume) rebuild(r *replayed, lost bool) {
	ctx := v.ctx
	fail := func(err error) {
		v.stop(StateFailed, err)
		v.end()
	}
	v.event("warning", "home_map_rebuild", "the home map is being rebuilt from the bucket")
	r, err := v.reconcileJournal(ctx, r, lost)
	if err == nil {
		err = v.destage.Retry(ctx, func(ctx context.Context) error { return v.loadHome(ctx, r) })
	}
	if err == nil {
		err = v.adopt(r)
	}
	if err != nil {
		fail(err)
		return
	}
	lsn := v.homeLSN()
	if err := v.begin(ctx, v.epoch); err != nil {
		return
	}
	v.event("info", "home_map_rebuilt", fmt.Sprintf("the home map was rebuilt up to LSN %d", lsn))
}

// close ends the volume's work. Who waits is told; what was submitted is still journaled.
func (v *Volume) close() {
	v.stop(StateClosed, ErrClosed)
	v.cancel()
}

// logForgotten makes it durable that the journal's records of a volume mean nothing any more.
func (e *Engine) logForgotten(ctx context.Context, id uuid.UUID) error {
	return e.logOwn(ctx, id, note{Forget: true})
}

// markClean makes it durable that nothing was in flight when the engine closed. What is to be found out of volumes that it had not opened yet, the next one finds out.
func (e *Engine) markClean(ctx context.Context) error {
	if slices.ContainsFunc(e.all(), (*Volume).lostInCrash) {
		return nil // the next start must still report that
	}
	n := note{Clean: true}
	e.mu.Lock()
	for id, r := range e.replayed {
		if r.open {
			n.Unopened = append(n.Unopened, id)
		}
	}
	e.mu.Unlock()
	if len(n.Unopened) > mostUnopened {
		return nil
	}
	return e.logOwn(ctx, uuid.Nil, n)
}

// mostUnopened is how many volumes a note can name.
const mostUnopened = 64

// logOwn journals a note of the engine's own, which takes no LSN, and waits for the sync.
func (e *Engine) logOwn(ctx context.Context, id uuid.UUID, n note) error {
	b, err := json.Marshal(n)
	if err != nil {
		return err
	}
	done := ownNote(make(chan error, 1))
	en := &journal.Entry{
		Record:  journal.Record{Volume: id, Kind: journal.KindNote, PayloadBytes: uint32(len(b))},
		Payload: [][]byte{b}, User: done, Final: n.Clean,
	}
	if err := e.extended(func() error { return e.journal.Submit(en) }); err != nil {
		return fmt.Errorf("%w: %w", ErrJournal, err)
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// ownNote is the User of an entry of the engine's own.
type ownNote chan error
