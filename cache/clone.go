package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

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
	case cfg.Encrypt && !v.home.Keys.Encrypted():
		return nil, fmt.Errorf("%w: a clone of an unencrypted volume cannot be encrypted", volumelog.ErrInvalid)
	case v.e.found(cfg.ID).needed():
		return nil, fmt.Errorf("volume %s is in the journal already: open it or forget it", cfg.ID)
	}
	if err := v.e.checkMapSpace(0); err != nil { // before the snapshot is pinned
		return nil, err
	}
	cfg.Encrypt, cfg.replicated = v.home.Keys.Encrypted(), false
	c, err := v.e.newVolume(cfg)
	if err != nil {
		return nil, err
	}
	if err := v.e.register(c); err != nil {
		return nil, err
	}
	defer v.gc.Cloning(c.id)()
	if err := c.deriveFrom(ctx, v, s.Snapshot); err != nil {
		if c.home.Map != nil {
			err = errors.Join(err, c.home.DropMap())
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
	if exists, err := volumelog.Exists(ctx, v.home.Bucket, v.id); err != nil {
		return err
	} else if exists {
		return fmt.Errorf("%w: volume %s is in the bucket already", volumelog.ErrInvalid, v.id)
	}
	preparing.Go(func() error {
		if err := parent.pinFor(ctx, s, v.id); err != nil {
			return err
		}
		if v.home.Bucket.URL() != parent.home.Bucket.URL() { // the pin may be in the other bucket only
			return fmt.Errorf("the parent has moved to another bucket: clone it again: %w", ErrBusy)
		}
		if !v.home.Keys.Encrypted() {
			return nil
		}
		return v.home.Keys.Create(ctx, v.home.Bucket, parent.home.Keys)
	})
	source, err := volumelog.ReadSnapshot(ctx, v.home.Bucket, parent.id, s, parent.home.Keys)
	if err == nil {
		err = v.openHome()
	}
	if err != nil {
		return err
	}
	t := v.takeOver()
	w, state, err := volumelog.Clone(ctx, v.home.Bucket, v.id, volumelog.CloneSpec{
		Source: source, Table: parent.snapshotTable().Derive(parent.id, parent.destage.Settings().Name, s),
		Attributes: v.home.Attributes(v.size.Load()), Writer: volumelog.NewIdentity(v.e.opt.Node), Ready: preparing.Wait,
	}, t.replay())
	if err != nil {
		return err
	}
	t.finish(w, state, 0)
	v.hold(&replayed{})
	return v.begin(ctx, state.Epoch)
}

// pinFor returns when the volume's log in the bucket holds a clone's pin on s.
func (v *Volume) pinFor(ctx context.Context, s volumelog.Snapshot, clone uuid.UUID) error {
	err := v.uploadEdit(ctx, volumelog.TableEdit{Op: volumelog.EditPin, Snapshot: s.ID, Clones: []uuid.UUID{clone}})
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
		if err := v.awaitUploadOrShortage(ctx, LSN(t.Base.LSN)); err != nil { // a rollback may be in progress
			return err
		}
		if err := v.gc.CopyInherited(ctx, t, progress); err != nil {
			return err
		}
		if _, err := v.editTable(ctx, volumelog.TableEdit{Op: volumelog.EditFlatten, BaseLSN: t.Base.LSN}); err != nil {
			return err
		}
	}
	return v.gc.LeaveParent(ctx)
}

// ReleaseClones drops the pins of clones that were purged, flattened or never created. Collect does
// the same, and automatic collection does it for deleted snapshots.
func (v *Volume) ReleaseClones(ctx context.Context) error { return v.gc.ReleaseClones(ctx) }

// ReleaseClonesAmong drops the pins of those of the given clones that were purged or flattened. It
// asks the bucket about no other clone. A clone that the bucket lacks keeps its pin.
func (v *Volume) ReleaseClonesAmong(ctx context.Context, clones ...uuid.UUID) error {
	return v.gc.ReleaseAmong(ctx, clones)
}

// Pins returns the pins of the volume's clones. It does no I/O.
func (v *Volume) Pins() []volumelog.Pin { return v.snapshotTable().Pins() }

// CloneDepth returns the number of ancestors that a new snapshot would depend on. It does no I/O.
func (v *Volume) CloneDepth() int {
	if t := v.snapshotTable(); t != nil && t.Inherits {
		return len(t.Ancestors)
	}
	return 0
}

func (e *Engine) maxClones() int {
	if e.FormatLevel() < formatLevel5 {
		return volumelog.MaxClones
	}
	return volumelog.MaxClonesLevel5
}
