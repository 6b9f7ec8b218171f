package cache

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/tier"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// attach opens the volume's epoch in the bucket: older owners are fenced, and what the bucket
// has beyond the home map (objects that arrived before a crash) is taken over.
func (v *Volume) attach(ctx context.Context) error {
	ctx = meter.WithOnce(ctx)
	v.mu.RLock()
	at := v.home.At()
	want := volumelog.Want{
		Epoch: v.epoch, Generation: v.generation, Writer: v.identity,
		Attributes: v.home.Attributes(at.Size),
		From:       at.Position, FromLSN: at.LSN, Holds: uint64(v.began),
		RangeFences: v.e.FormatLevel() >= formatLevel4, Lineage: v.e.FormatLevel() >= formatLevel6,
		TailLimit: v.e.opt.CheckpointObjects,
	}
	v.mu.RUnlock()
	bucket := v.home.Bucket
	if at.Position.IsZero() && lineage.EverRestored(want.Generation) { // a replica that has lost its map
		if stored, err := v.integrity.InspectStored(ctx); err != nil {
			return err
		} else if lineage.RestoredSince(stored.Generation, want.Generation) {
			return errLacksRestore
		}
	}
	t := v.takeOver()
	t.holds = want.Holds
	w, state, err := volumelog.Attach(ctx, bucket, v.id, want, t.replay())
	v.integrity.NoteAttach(state, err)
	if err == nil {
		err = v.integrity.Inherit(ctx, w, false)
	} else if errors.Is(err, objectstore.ErrCorrupt) {
		_ = v.integrity.Inherit(ctx, nil, false) // only for the status; the next attempt repeats it
	}
	if err != nil {
		return v.explainRefusal(ctx, want, err)
	}
	v.confirmed.Store(true)
	v.integrity.Continued(at.Position)
	t.finish(w, state, state.Tail)
	return nil
}

// takeOver brings the home map up to what the bucket holds, and checks that against the journal.
type takeOver struct {
	v     *Volume
	holds uint64           // the last LSN that the node had when the epoch began: what the bucket has above it is another write
	recs  destage.Replayed // of the journal, while they are not in the destage queue
	load  *home.Load       // nil until the map is emptied

	rollingBack bool // the map is being replaced with that of its own snapshot
	rejoining   bool // the map is being replaced with a checkpoint that continues it

	// following ends with the work of a replica or a standby, for which no host waits. Otherwise it is nil.
	following context.Context
}

func (v *Volume) takeOver() *takeOver { return &takeOver{v: v, holds: math.MaxUint64} }

// agrees returns an error if what the bucket holds up to lsn, of an epoch and before, cannot be what the journal holds under the same LSNs. A write
// is put in its own epoch or a later one. Where the bucket has another one in its place, the data directory was set back, and the volume
// went on from there: neither of the two may pass for the other.
func (t *takeOver) agrees(lsn, epoch uint64, by volumelog.Identity, at time.Time) error {
	if err := t.v.checkWriter(epoch, by); err != nil {
		return err
	}
	if lsn > t.holds {
		return setBackf("the bucket holds LSN %d, but this node started at %d: %w", lsn, t.holds, volumelog.ErrAhead)
	}
	differs := func(rec *journal.Record) error {
		if rec.Epoch > epoch {
			return setBackf("LSN %d was written in epoch %d, and the bucket has it from epoch %d", rec.LSN, rec.Epoch, epoch)
		}
		// The fence records of older releases name no writer, but an object carries the time of its
		// last record. Replicas stamp records with their own clocks.
		if rec.LSN == lsn && !t.v.replicated && rec.Time != at.UnixNano() {
			return setBackf("the journal and the bucket hold different writes as LSN %d", lsn)
		}
		return nil
	}
	for i := 0; i < t.recs.Len() && t.recs.At(i).LSN <= lsn; i++ {
		if err := differs(&t.recs.At(i).Record); err != nil {
			return err
		}
	}
	return t.v.destage.Check(lsn, differs)
}

func (t *takeOver) replay() volumelog.Replay {
	return volumelog.Replay{Reset: t.reset, Entry: t.entry, Loaded: t.loaded, Shares: t.v.home.Shares, Share: t.replace, Rollback: t.rollback, Apply: t.apply, Opened: t.v.checkWriter, Keys: t.v.home.Keys}
}

// rollback lets the next replace keep the cache, if the volume stays within its own history.
func (t *takeOver) rollback(m, snapshot *volumelog.Manifest) (done func()) {
	if t.rollingBack = t.v.home.RollsBackTo(m); !t.rollingBack {
		return func() {}
	}
	release := t.v.tier.OutdateForRollback(snapshot, t.v.e.opt.CommandWait/4)
	return func() {
		t.rollingBack = false
		release()
	}
}

func (t *takeOver) reset(m *volumelog.Manifest) error { return t.replace(m, nil) }

// replace begins the map anew at m. It rests on the layers of source, or else the entries follow.
func (t *takeOver) replace(m, source *volumelog.Manifest) (err error) {
	v := t.v
	if m != nil {
		if err := t.agrees(m.LSN, m.Position.Epoch, m.Writer, m.Time); err != nil {
			return err
		}
	}
	if at := v.home.At(); m == nil && at.LSN == 0 && !at.Loading {
		return nil // empty on both sides
	}
	if m != nil {
		v.tier.SetAncestors(m.Snapshots)
		v.ownedBy(m.Writer.Node, m.Position.Epoch, m.Generation)
	}
	invalidate := func() { v.tier.Reset(m) }
	t.rejoining = false
	if t.rollingBack {
		invalidate = func() { v.tier.RolledBack(m) }
	} else if m != nil && m.Attempt != uuid.Nil { // a checkpoint
		adopt, release := t.rejoin(m)
		defer release()
		if t.following != nil && t.following.Err() != nil {
			return t.following.Err() // the next attempt finds map and cache as they are
		}
		if adopt != nil {
			invalidate, t.rejoining = adopt, true
		}
	}
	if t.load = nil; source == nil {
		t.load, err = v.home.BeginLoad(v.ctx, m, invalidate)
		return err
	}
	if err = v.home.Share(v.ctx, m, source, invalidate); err == nil {
		t.loaded()
	}
	return err
}

// rejoin is tier.Tier.Rejoin. It takes limited time if hosts may be waiting.
func (t *takeOver) rejoin(m *volumelog.Manifest) (adopt, release func()) {
	v := t.v
	v.mu.RLock()
	v.tier.Doubt(v.dirty.Walk(), m.LSN, v.epoch)
	v.mu.RUnlock()
	ctx, cancel := context.WithCancel(v.ctx)
	defer cancel()
	if t.following != nil {
		defer context.AfterFunc(t.following, cancel)()
	} else {
		defer time.AfterFunc(v.e.opt.CommandWait/4, cancel).Stop()
	}
	return v.tier.Rejoin(ctx, m)
}

func (t *takeOver) entry(en volumelog.Entry) error { return t.load.Add(en) }

// loaded keeps the map usable if a later request, such as the upload of a fence, fails.
func (t *takeOver) loaded() {
	t.load.Finish()
	if v := t.v; t.rejoining && !v.env.In(work.Opening) {
		_ = v.home.Save(v.ctx) // until the next save, a restart would find no map and empty the cache
	}
}

func (t *takeOver) apply(h *volumelog.Header) error {
	v := t.v
	if err := t.agrees(h.LastLSN, h.Epoch, h.Writer, h.Time); err != nil {
		return err
	}
	o, err := home.NewObject(h)
	if err != nil {
		return err
	}
	v.admitFollowed(v.ctx, o)
	v.ownedBy(h.Writer.Node, h.Epoch, h.Generation)
	t.load.Finish()
	return v.home.Append(o)
}

// finish starts destage where the bucket ends, tail objects after its newest checkpoint.
func (t *takeOver) finish(w *volumelog.Writer, state volumelog.State, tail int) {
	t.load.Finish()
	t.v.home.Attached(w, state, tail)
	t.v.tier.ResolveDoubts(t.v.ctx, math.MaxUint64)
	t.v.destage.Attached()
}

// ownedBy takes in what the bucket says of an owner: the record that began its epoch may be no longer in any journal.
func (v *Volume) ownedBy(node uuid.UUID, epoch, generation uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.generation = max(v.generation, generation)
	if epoch >= v.epoch {
		v.lastOwner = node
	}
}

// loadHome makes the home map anew from the bucket, chooses an epoch and closes all that are older. The epoch is opened there, as always, when the journal
// has its fence record: until then a crash may make the next start choose it again.
func (v *Volume) loadHome(ctx context.Context, r *replayed) error {
	bucket := v.home.Bucket
	newest, err := volumelog.NewestWriter(ctx, bucket, v.id)
	if err != nil {
		return err
	}
	if newest == nil && !r.whole() {
		return fmt.Errorf("%w: the volume is not in the bucket, and the journal holds only part of it: is it the right bucket?", ErrDamaged)
	}
	v.mu.Lock()
	v.epoch, v.fences = r.epoch+1, slices.Clone(r.fences)
	if newest != nil {
		v.epoch = max(newest.Epoch, r.epoch) + 1
		if r.generation == 0 && newest.Writer.Node == v.e.opt.Node {
			// Nothing here knows the generation any more, and the bucket's is ours.
			v.generation = max(v.generation, newest.Generation)
			if v.lost.Load() {
				v.generation = max(v.generation, newest.Generation+1)
			}
		}
	}
	want := volumelog.Want{
		Epoch: v.epoch, Generation: v.generation, Writer: volumelog.NewIdentity(v.e.opt.Node), Holds: math.MaxUint64,
		// Not the size that the journal may know of: its record is not in the bucket yet.
		Attributes: volumelog.Attributes{Name: v.cfg.Name, SizeBytes: uint64(v.cfg.SizeBytes), BlockSize: uint32(v.cfg.BlockSize)},
	}
	v.mu.Unlock()
	if err := v.clearHome(); err != nil {
		return err
	}
	if _, err := v.home.BeginLoad(ctx, nil, func() {}); err != nil {
		return err
	}
	t := v.takeOver()
	t.recs = r.recs
	state, err := volumelog.CloseOlder(ctx, bucket, v.id, want, t.replay())
	v.integrity.NoteAttach(state, err)
	if err != nil {
		return err
	}
	t.load.Finish()
	v.home.Advance(v.home.At().Position, state.LSN, state.Time) // a checkpoint may be all that was replayed
	v.grow(v.home.At().Size)
	return nil
}

// whole reports whether the journal holds the volume from its first write on.
func (r *replayed) whole() bool { return r.seen && r.first <= 1 }

// Forget drops a volume from this node: nothing of it is served, destaged or replayed any more. With
// purge its objects are deleted too, unless a newer owner has them (volumelog.ErrNotOwner).
// It may be repeated after a failure.
func (e *Engine) Forget(ctx context.Context, id [16]byte, bucket objectstore.Bucket, purge bool) error {
	e.endFollower(id)
	e.mu.Lock()
	v := e.volumes[id]
	e.mu.Unlock()
	owner := volumelog.Owner{Nodes: []uuid.UUID{e.opt.Node}}
	if v != nil {
		if s := v.Status(); s.State != StateOpening {
			owner.Epoch, owner.Generation = s.Epoch, s.Generation
		}
		v.close()
		v.ownership() // waits for who has v.mu: what is submitted comes before the note
		select {
		case <-v.ended:
		case <-ctx.Done():
			return ctx.Err()
		}
		if err := v.home.Close(ctx); err != nil {
			return err
		}
	}
	if err := e.home.Store.Drop(id); err != nil {
		return err
	}
	if err := e.integrity.Forget(id); err != nil {
		return err
	}
	if err := e.logForgotten(ctx, id); err != nil {
		return err
	}
	e.mu.Lock()
	delete(e.volumes, id)
	e.open.Store(int64(len(e.volumes)))
	delete(e.replayed, id)
	e.mu.Unlock()
	if v != nil {
		e.destage.Forget(v.destage)
		var others []*tier.Tier
		for _, other := range e.all() {
			others = append(others, other.tier)
		}
		v.tier.LeaveImage(others)
	}
	e.tier.Forget(ctx, id)
	e.space.wake()
	if purge {
		_, err := volumelog.PurgeOwned(ctx, bucket, id, owner)
		return err
	}
	return nil
}
