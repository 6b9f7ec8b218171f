package cache

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// attach opens the volume's epoch in the bucket: older owners are fenced, and what the bucket
// has beyond the home map (objects that arrived before a crash) is taken over.
func (v *Volume) attach(ctx context.Context) error {
	v.mu.RLock()
	at := v.home.at
	want := volumelog.Want{
		Epoch: v.epoch, Generation: v.generation, Writer: v.destage.identity,
		Attributes: volumelog.Attributes{Name: v.cfg.Name, SizeBytes: uint64(at.Size), BlockSize: uint32(v.cfg.BlockSize)},
		From:       at.Position, FromLSN: uint64(at.LSN), Holds: uint64(v.destage.began),
	}
	bucket := v.cfg.Bucket
	v.mu.RUnlock()
	tail, err := volumelog.TailLength(ctx, bucket, v.id, v.e.opt.CheckpointObjects)
	if err != nil {
		return err
	}
	if err := v.loadMarkers(ctx); err != nil {
		return err
	}
	t := v.takeOver()
	t.holds = want.Holds
	w, state, err := volumelog.Attach(ctx, bucket, v.id, want, t.replay())
	v.noteAttach(state, err)
	if errors.Is(err, volumelog.ErrAhead) {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if err != nil {
		return err
	}
	t.finish(w, state, tail)
	return nil
}

// takeOver brings the home map up to what the bucket holds. It takes the apply lock for each
// step, not over the waiting for the store. While a checkpoint is being loaded the home map is
// marked as incomplete, also on disk.
type takeOver struct {
	v     *Volume
	holds uint64    // the last LSN that the node had when the epoch began: what the bucket has above it is another write
	recs  []pending // of the journal, while they are not in the destage queue
	base  homeMeta  // where the loaded checkpoint stands

	loading bool   // this takeOver has emptied the map
	missing uint64 // entries of the checkpoint that are not in the map yet
}

func (v *Volume) takeOver() *takeOver { return &takeOver{v: v, holds: math.MaxUint64} }

// agrees returns an error if what the bucket holds up to lsn, of an epoch and before, cannot be what the journal holds under the same LSNs. A write
// is put in its own epoch or a later one. Where the bucket has another one in its place, the data directory was set back, and the volume
// went on from there: neither of the two may pass for the other.
func (t *takeOver) agrees(lsn, epoch uint64, at time.Time) error {
	const advice = "this node's data directory was rolled back; restore the volume from its bucket"
	if lsn > t.holds {
		return fmt.Errorf("%w: the bucket holds LSN %d, but this node started at %d: %w: %s", ErrDamaged, lsn, t.holds, volumelog.ErrAhead, advice)
	}
	d := &t.v.destage
	d.mu.Lock()
	defer d.mu.Unlock()
	differs := func(rec *journal.Record) error {
		if rec.Epoch > epoch {
			return fmt.Errorf("%w: LSN %d was written in epoch %d, and the bucket has it from epoch %d: %s", ErrDamaged, rec.LSN, rec.Epoch, epoch, advice)
		}
		// An object carries the time of its last record. Replicas stamp records with their own clocks.
		if rec.LSN == lsn && !t.v.replicated && rec.Time != at.UnixNano() {
			return fmt.Errorf("%w: the journal and the bucket hold different writes as LSN %d: %s", ErrDamaged, lsn, advice)
		}
		return nil
	}
	for i := 0; i < len(t.recs) && t.recs[i].rec.LSN <= lsn; i++ {
		if err := differs(&t.recs[i].rec); err != nil {
			return err
		}
	}
	for i := 0; i < d.queue.len() && d.queue.at(i).rec.LSN <= lsn; i++ {
		if err := differs(&d.queue.at(i).rec); err != nil {
			return err
		}
	}
	return nil
}

func (t *takeOver) replay() volumelog.Replay {
	return volumelog.Replay{Reset: t.reset, Entry: t.entry, Apply: t.apply}
}

func (t *takeOver) reset(m *volumelog.Manifest) error {
	v := t.v
	if m != nil {
		if err := t.agrees(m.LSN, m.Position.Epoch, m.Time); err != nil {
			return err
		}
	}
	v.destage.apply.Lock()
	defer v.destage.apply.Unlock()
	if m == nil && v.home.at.LSN == 0 && !v.home.at.Loading {
		return nil // empty on both sides
	}
	v.beginReload()
	v.resetTier(m)
	if err := v.home.Reset(); err != nil {
		return err
	}
	t.base, t.loading, t.missing = homeMeta{Size: v.home.at.Size}, true, 0
	if m != nil {
		t.missing = m.Entries
		t.base = homeMeta{Position: m.Position, LSN: LSN(m.LSN), Time: m.Time, Size: int64(m.SizeBytes)}
		v.ownedBy(m.Writer.Node, m.Position.Epoch, m.Generation)
	}
	v.destage.objectBytes.Store(0)
	return v.saveLoading(v.ctx, v.home.at.Size)
}

// saveLoading says of an empty home map, also on disk, that it is incomplete. What else is known of the volume is kept with it: it may be all that remembers that writes were lost.
// The caller holds apply.
func (v *Volume) saveLoading(ctx context.Context, size int64) error {
	v.home.saved = homeMeta{}
	v.setHome(homeMeta{Loading: true, Size: size})
	return v.saveHome(ctx)
}

func (t *takeOver) entry(en volumelog.Entry) error {
	x, err := homeExtent(en.Location, volumelog.Extent{Kind: en.Kind, LSN: en.LSN, Offset: en.Offset, Length: en.Length, BlockLength: en.BlockLength})
	if err != nil {
		return err
	}
	t.v.destage.objectBytes.Add(int64(payloadOf(&x)))
	if err := t.v.home.Insert(x); err != nil {
		return err
	}
	t.missing--
	return nil
}

func (t *takeOver) apply(h *volumelog.Header) error {
	v := t.v
	if err := t.agrees(h.LastLSN, h.Epoch, h.Time); err != nil {
		return err
	}
	xs := make([]extent.Extent, len(h.Extents))
	for i, e := range h.Extents {
		var err error
		if xs[i], err = homeExtent(h.Location(e), e); err != nil {
			return err
		}
	}
	v.admitFollowed(v.ctx, h, xs)
	v.destage.apply.Lock()
	defer v.destage.apply.Unlock()
	t.loaded()
	if err := v.home.Insert(xs...); err != nil {
		return err
	}
	v.destage.objectBytes.Add(h.ObjectBytes())
	at := v.home.at
	at.Size = max(at.Size, int64(h.SizeBytes))
	v.setHome(at)
	v.ownedBy(h.Writer.Node, h.Epoch, h.Generation)
	v.passed(LSN(h.LastLSN), h.Time, volumelog.Position{Epoch: h.Epoch, Seq: h.Seq + 1})
	return nil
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

// loaded ends the loading of a checkpoint if its last entry is in the map. The caller holds apply.
func (t *takeOver) loaded() {
	if t.v.home.at.Loading && t.loading && t.missing == 0 {
		t.v.setHome(t.base)
	}
}

// finish starts destage where the bucket ends, tail objects after its newest checkpoint.
func (t *takeOver) finish(w *volumelog.Writer, state volumelog.State, tail int) {
	v, d := t.v, &t.v.destage
	d.apply.Lock()
	defer d.apply.Unlock()
	t.loaded()
	v.passed(LSN(state.LSN), state.Time, state.Position) // a checkpoint may be all that was replayed
	d.writer, d.nextSeq, d.size = w, state.Position.Seq, v.home.at.Size
	d.objects = tail
}

// clearHome empties a home map of which nothing is known.
func (v *Volume) clearHome() error {
	v.destage.apply.Lock()
	defer v.destage.apply.Unlock()
	v.home.saved = homeMeta{}
	v.mu.RLock()
	size := v.cfg.SizeBytes
	v.mu.RUnlock()
	v.setHome(homeMeta{Size: size}) // what the journal knows of comes with its records
	v.destage.objectBytes.Store(0)
	v.resetTier(nil)
	return v.home.Reset()
}

func (v *Volume) setHome(at homeMeta) {
	v.mu.Lock()
	v.home.at = at
	v.endReloadLocked()
	v.mu.Unlock()
}

// loadHome makes the home map anew from the bucket, chooses an epoch and closes all that are older. The epoch is opened there, as always, when the journal
// has its fence record: until then a crash may make the next start choose it again.
func (v *Volume) loadHome(ctx context.Context, r *replayed) error {
	bucket := v.bucket()
	newest, err := volumelog.Newest(ctx, bucket, v.id)
	if err != nil {
		return err
	}
	if newest == nil && !r.whole() {
		return fmt.Errorf("%w: the volume is not in the bucket, and the journal holds only part of it: is it the right bucket?", ErrDamaged)
	}
	v.mu.Lock()
	v.epoch = r.epoch + 1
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
	v.destage.apply.Lock()
	err = v.saveLoading(ctx, v.home.at.Size)
	v.destage.apply.Unlock()
	if err != nil {
		return err
	}
	t := v.takeOver()
	t.recs = r.recs
	state, err := volumelog.CloseOlder(ctx, bucket, v.id, want, t.replay())
	v.noteAttach(state, err)
	if err != nil {
		return err
	}
	d := &v.destage
	d.apply.Lock()
	t.loaded()
	v.passed(LSN(state.LSN), state.Time, v.home.at.Position) // a checkpoint may be all that was replayed
	d.size = v.home.at.Size
	d.apply.Unlock()
	v.grow(v.home.at.Size)
	return nil
}

// whole reports whether the journal holds the volume from its first write on.
func (r *replayed) whole() bool { return r.seen && r.first <= 1 }

// Forget drops a volume from this node: nothing of it is served, destaged or replayed any more. With
// purge its objects are deleted too, unless a newer owner has them (volumelog.ErrNotOwner).
// It may be repeated after a failure.
func (e *Engine) Forget(ctx context.Context, id [16]byte, bucket objectstore.Bucket, purge bool) error {
	e.mu.Lock()
	v := e.volumes[id]
	e.mu.Unlock()
	owner := volumelog.Owner{Nodes: []uuid.UUID{e.opt.Node}}
	if v != nil {
		if s := v.Status(); s.State != StateOpening {
			owner.Epoch, owner.Generation = s.Epoch, s.Generation
		}
		v.close()
		v.epochNow() // waits for who has v.mu: what is submitted comes before the note
		select {
		case <-v.destage.idle:
		case <-ctx.Done():
			return ctx.Err()
		}
		v.destage.checkpoint.Lock() // one that was being written ends with the volume
		err := v.home.Close()
		v.destage.checkpoint.Unlock()
		if err != nil {
			return err
		}
	}
	if err := e.store.Drop(id); err != nil {
		return err
	}
	if err := e.saveDamage(id, &damageState{}); err != nil {
		return err
	}
	if err := e.logForgotten(ctx, id); err != nil {
		return err
	}
	e.mu.Lock()
	delete(e.volumes, id)
	delete(e.replayed, id)
	e.mu.Unlock()
	e.dropCached(ctx, id)
	e.space.wake()
	if purge {
		_, err := volumelog.PurgeOwned(ctx, bucket, id, owner)
		return err
	}
	return nil
}

// checkpointBucket writes the home map as it is at the object watermark to the bucket.
func (v *Volume) checkpointBucket(ctx context.Context) error { return v.checkpointFrom(ctx, 2) }

// checkpointFrom is checkpointBucket for an epoch that has at least the given number of objects,
// counting the one that opened it.
func (v *Volume) checkpointFrom(ctx context.Context, objects uint64) error {
	d := &v.destage
	d.checkpoint.Lock()
	defer d.checkpoint.Unlock()
	if err := v.serving(); err != nil {
		return err
	}
	d.apply.Lock()
	err := v.saveHome(ctx)
	var snap *homemap.Snapshot
	if err == nil {
		snap, err = v.home.Snapshot()
	}
	at, w := v.home.at, d.writer
	d.apply.Unlock()
	v.mu.RLock()
	name, bs := v.cfg.Name, uint32(v.cfg.BlockSize)
	v.mu.RUnlock()
	if err != nil {
		return err
	}
	defer snap.Close()
	if w == nil || at.Loading || at.Position.Epoch != w.Epoch() || at.Position.Seq < objects {
		return nil // nothing of this epoch is in the bucket yet
	}
	errStop := errors.New("stopped")
	entries := func(yield func(volumelog.Entry, error) bool) {
		err := snap.Walk(func(x extent.Extent) error {
			if !yield(entryOf(x), nil) {
				return errStop
			}
			return nil
		})
		if err != nil && err != errStop {
			yield(volumelog.Entry{}, err)
		}
	}
	ckpt := volumelog.Checkpoint{Position: at.Position, LSN: uint64(at.LSN), Time: at.Time}
	if err := w.SetAttributes(volumelog.Attributes{Name: name, SizeBytes: uint64(at.Size), BlockSize: bs}); err != nil {
		return err
	}
	if _, err := w.WriteCheckpoint(ctx, ckpt, entries); err != nil {
		return err
	}
	if _, err := w.CollectCheckpoints(ctx); err != nil {
		return err
	}
	return nil
}

// entryOf is the inverse of homeExtent.
func entryOf(x extent.Extent) volumelog.Entry {
	en := volumelog.Entry{LSN: x.LSN, Offset: x.Start * sectorBytes, Length: x.Sectors * sectorBytes}
	switch x.Kind {
	case extent.Data:
		en.Kind = volumelog.ExtentData
	case extent.Zero:
		en.Kind = volumelog.ExtentZero
		return en
	case extent.Same:
		en.Kind, en.BlockLength = volumelog.ExtentSame, uint32(x.Loc.Block)*sectorBytes
	}
	en.Location = volumelog.Location{Epoch: uint64(x.Loc.Epoch), Seq: x.Loc.Ref, HeaderBlocks: x.Loc.Header, Sector: x.Loc.Sector}
	return en
}
