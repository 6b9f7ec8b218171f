package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Clone makes a new volume from a snapshot and serves it, standalone, as Restore does. It needs the
// bucket, and copies no data. cfg needs a new ID and a name. Bucket, block size and size default to
// the snapshot's; the size may be larger. Compression and encryption are inherited.
//
// An interrupted call leaves nothing, or a complete volume in the bucket that Restore can open.
func (v *Volume) Clone(ctx context.Context, snapshot string, cfg VolumeConfig) (*Volume, error) {
	s, err := v.WaitSnapshot(ctx, snapshot)
	if err != nil {
		return nil, err
	}
	parent := v.Status().Config
	if cfg.Bucket == nil {
		cfg.Bucket = parent.Bucket
	}
	cfg.BlockSize, cfg.SizeBytes = cmp.Or(cfg.BlockSize, parent.BlockSize), cmp.Or(cfg.SizeBytes, s.SizeBytes)
	cfg.Policy, cfg.Compress = cmp.Or(cfg.Policy, DefaultPolicy), cfg.Compress || parent.Compress
	switch {
	case cfg.Bucket.URL() != parent.Bucket.URL():
		return nil, fmt.Errorf("%w: a clone must be in its parent's bucket", volumelog.ErrInvalid)
	case cfg.BlockSize != parent.BlockSize || cfg.SizeBytes < s.SizeBytes:
		return nil, fmt.Errorf("%w: the clone needs blocks of %d bytes and at least %d bytes", volumelog.ErrInvalid, parent.BlockSize, s.SizeBytes)
	case cfg.Encrypt && !v.keys.Encrypted():
		return nil, fmt.Errorf("%w: a clone of an unencrypted volume cannot be encrypted", volumelog.ErrInvalid)
	case v.e.found(cfg.ID).needed():
		return nil, fmt.Errorf("volume %s is in the journal already: open it or forget it", cfg.ID)
	}
	if err := v.e.checkMapSpace(0); err != nil { // before the snapshot is pinned
		return nil, err
	}
	cfg.Encrypt, cfg.replicated = v.keys.Encrypted(), false
	c, err := v.e.newVolume(cfg)
	if err != nil {
		return nil, err
	}
	if err := v.e.register(c); err != nil {
		return nil, err
	}
	v.snaps.cloning.Store(c.id, nil)
	defer v.snaps.cloning.Delete(c.id)
	if err := c.deriveFrom(ctx, v, s.Snapshot); err != nil {
		if c.home.Map != nil {
			err = errors.Join(err, c.home.Drop())
		}
		c.discard()
		return nil, err
	}
	return c, nil
}

// deriveFrom creates the clone v in the bucket and begins its first epoch.
func (v *Volume) deriveFrom(ctx context.Context, parent *Volume, s volumelog.Snapshot) error {
	var preparing errgroup.Group
	defer preparing.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(v.ctx, cancel)()
	if exists, err := volumelog.Exists(ctx, v.bucket(), v.id); err != nil {
		return err
	} else if exists {
		return fmt.Errorf("%w: volume %s is in the bucket already", volumelog.ErrInvalid, v.id)
	}
	preparing.Go(func() error {
		if err := parent.pinFor(ctx, s, v.id); err != nil {
			return err
		}
		if v.bucket().URL() != parent.bucket().URL() { // the pin may be in the other bucket only
			return fmt.Errorf("the parent has moved to another bucket: clone it again: %w", ErrBusy)
		}
		if !v.keys.Encrypted() {
			return nil
		}
		return v.keys.Create(ctx, v.bucket(), parent.keys)
	})
	source, err := volumelog.ReadSnapshot(ctx, v.bucket(), parent.id, s, parent.keys)
	if err == nil {
		err = v.openHome()
	}
	if err != nil {
		return err
	}
	t := v.takeOver()
	w, state, err := volumelog.Clone(ctx, v.bucket(), v.id, volumelog.CloneSpec{
		Source: source, Table: parent.snapshotTable().Derive(parent.id, parent.name(), s),
		Attributes: v.attributes(v.size.Load()), Writer: volumelog.NewIdentity(v.e.opt.Node), Ready: preparing.Wait,
	}, t.replay())
	if err != nil {
		return err
	}
	t.finish(w, state, 0)
	v.hold(&replayed{})
	v.destage.head = v.destage.nextSeq
	return v.begin(ctx, state.Epoch)
}

// pinFor returns when the volume's log in the bucket holds a clone's pin on s.
func (v *Volume) pinFor(ctx context.Context, s volumelog.Snapshot, clone uuid.UUID) error {
	lsn, err := v.editTable(ctx, volumelog.TableEdit{Op: volumelog.EditPin, Snapshot: s.ID, Clones: []uuid.UUID{clone}})
	if err == nil {
		err = v.awaitUploadOrShortage(ctx, lsn)
	}
	if err == nil && !slices.ContainsFunc(v.storedTable().Pins(), func(p volumelog.Pin) bool { return p.Clone == clone }) {
		return ErrStandby // another owner's record has taken the LSN
	}
	return err
}

func (v *Volume) storedTable() *volumelog.SnapshotTable {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.snaps.stored
}

// Origin returns the snapshot that the volume was cloned from, and whether the volume or one of its
// snapshots still needs it. It does no I/O.
func (v *Volume) Origin() (volumelog.Ancestor, bool) { return v.snapshotTable().Origin() }

// relative returns the volume with the given UUID if it is open here, on the same bucket.
func (v *Volume) relative(id uuid.UUID) *Volume {
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	if r := v.e.volumes[id]; r != nil && r.room == v.room {
		if o := r.down.Load(); o == nil || o.state == StateStandby {
			return r
		}
	}
	return nil
}

// Flatten copies the data that a clone shares with its ancestors, while it is in use, and releases
// the parent's snapshot. Snapshots of the clone from before keep that pinned until they are deleted.
// If it is interrupted, another call continues. progress may be nil.
func (v *Volume) Flatten(ctx context.Context, progress func(done, total int64)) error {
	if v.snaps.readOnly {
		return ErrReadOnly
	}
	t := v.snapshotTable()
	if err := v.serving(); err != nil || len(t.Value().Ancestors) == 0 {
		return err
	}
	if t.Inherits {
		if err := v.copyInherited(ctx, t, progress); err != nil {
			return err
		}
	}
	return v.inCollector(ctx, func(ctx context.Context) error {
		if err := v.retireCheckpoints(ctx); err != nil {
			return err
		}
		return v.releaseParent(ctx)
	})
}

func (v *Volume) copyInherited(ctx context.Context, t *volumelog.SnapshotTable, progress func(done, total int64)) error {
	if err := v.awaitUploadOrShortage(ctx, LSN(t.Base.LSN)); err != nil { // a rollback may be in progress
		return err
	}
	if err := v.relocateWhere(ctx, func(p volumelog.Position) bool { return t.Inherited(p.Epoch) }, progress); err != nil {
		return err
	}
	inherits := false // the parent deletes its objects on the strength of this check
	if _, err := v.home.walk(ctx, func(x extent.Extent) { inherits = inherits || t.Inherited(uint64(x.Loc.Epoch)) }); err != nil {
		return err
	}
	if inherits {
		return fmt.Errorf("a rollback or failover interrupted the copy: flatten the volume again: %w", ErrBusy)
	}
	_, err := v.editTable(ctx, volumelog.TableEdit{Op: volumelog.EditFlatten, BaseLSN: t.Base.LSN})
	return err
}

// releaseParent lets a purged parent go if this clone no longer needs it. A live parent's owner
// finds that out in ReleaseClones.
func (v *Volume) releaseParent(ctx context.Context) error {
	origin, needed := v.storedTable().Origin()
	if needed || origin.Volume == uuid.Nil {
		return nil
	}
	return v.home.uploads.do(ctx, func(ctx context.Context) error { return volumelog.SweepPurged(ctx, v.bucket(), origin.Volume) })
}

// unpinBatch is how many clones fit into a journal note.
const unpinBatch = 64

// ReleaseClones drops the pins of clones that were purged, flattened or never created. Collect does
// the same, and automatic collection does it for deleted snapshots.
func (v *Volume) ReleaseClones(ctx context.Context) error {
	if err := v.serving(); err != nil {
		return err
	}
	v.mu.RLock()
	pending := slices.Clone(v.snaps.edits)
	v.mu.RUnlock()
	for _, e := range pending { // after a crash, a pin may be in the journal only
		if e.Op != volumelog.EditPin {
			continue
		}
		if err := v.awaitUploadOrShortage(ctx, e.lsn); err != nil {
			return err
		}
	}
	return v.releasePins(ctx, v.storedTable().Pins())
}

// releasedPins returns those of the pins that their clones will never need again.
func (v *Volume) releasedPins(ctx context.Context, pins []volumelog.Pin) (released []volumelog.Pin, err error) {
	pins = slices.DeleteFunc(pins, func(p volumelog.Pin) bool {
		_, inProgress := v.snaps.cloning.Load(p.Clone)
		return inProgress
	})
	if err := v.serving(); err != nil || len(pins) == 0 {
		return nil, err
	}
	err = v.home.uploads.do(ctx, func(ctx context.Context) (err error) {
		released, err = volumelog.ReleasedPins(ctx, v.bucket(), pins)
		return err
	})
	return released, err
}

func unpinEdit(pins []volumelog.Pin) volumelog.TableEdit {
	edit := volumelog.TableEdit{Op: volumelog.EditUnpin}
	for _, p := range pins {
		edit.Clones = append(edit.Clones, p.Clone)
	}
	return edit
}

func (v *Volume) releasePins(ctx context.Context, pins []volumelog.Pin) error {
	released, err := v.releasedPins(ctx, pins)
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(released, unpinBatch) {
		lsn, err := v.editTable(ctx, unpinEdit(batch))
		if err == nil {
			err = v.awaitUploadOrShortage(ctx, lsn)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// releaseDeleted is ReleaseClones for deleted snapshots, the only ones that it can free.
func (v *Volume) releaseDeleted(ctx context.Context) error {
	deleted := slices.DeleteFunc(slices.Clone(v.storedTable().All()), func(s volumelog.Snapshot) bool { return !s.Deleted })
	return v.releasePins(ctx, (&volumelog.SnapshotTable{Snapshots: deleted}).Pins())
}
