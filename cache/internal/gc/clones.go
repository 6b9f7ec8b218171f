package gc

import (
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore/reserve"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Cloning keeps a new clone's pin from being released until done is called.
func (c *Collector) Cloning(clone uuid.UUID) (done func()) {
	c.cloning.Store(clone, nil)
	return func() { c.cloning.Delete(clone) }
}

// CopyInherited relocates the data that a clone with table t shares with its ancestors.
func (c *Collector) CopyInherited(ctx context.Context, t *volumelog.SnapshotTable, progress func(done, total int64)) error {
	if err := c.copyByAddress(ctx, func(p volumelog.Position) bool { return t.Inherited(p.Epoch) }, progress); err != nil {
		return err
	}
	inherits := false // the parent deletes its objects on the strength of this check
	if _, err := c.home.Walk(ctx, func(x extent.Extent) { inherits = inherits || t.Inherited(uint64(x.Loc.Epoch)) }); err != nil {
		return err
	}
	if inherits {
		return fmt.Errorf("a rollback or failover interrupted the copy: flatten the volume again: %w", work.ErrBusy)
	}
	return nil
}

// LeaveParent replaces the checkpoints that refer to a flattened clone's parent, and releases that.
func (c *Collector) LeaveParent(ctx context.Context) error {
	return c.besideCycles(ctx, func(ctx context.Context) error {
		if err := c.retireCheckpoints(ctx); err != nil {
			return err
		}
		return c.releaseParent(ctx)
	})
}

// ReleaseClones drops the pins of clones that were purged, flattened or never created.
func (c *Collector) ReleaseClones(ctx context.Context) error {
	if err := c.env.Serving(); err != nil {
		return err
	}
	if err := c.host.AwaitPins(ctx); err != nil { // after a crash, a pin may be in the journal only
		return err
	}
	return c.releasePins(ctx, c.host.Snapshots().Pins())
}

// ReleaseAmong is ReleaseClones for the given clones. It cancels none: one that the bucket lacks may
// be yet to be copied there.
func (c *Collector) ReleaseAmong(ctx context.Context, clones []uuid.UUID) error {
	if err := c.env.Serving(); err != nil {
		return err
	}
	var pins []volumelog.Pin
	for _, p := range c.host.Snapshots().Pins() {
		if !slices.Contains(clones, p.Clone) {
			continue
		}
		if exists, err := volumelog.Exists(ctx, c.home.Bucket, p.Clone); err != nil {
			return err
		} else if exists {
			pins = append(pins, p)
		}
	}
	return c.releasePins(ctx, pins)
}

// releaseDeleted is ReleaseClones for deleted snapshots, the only ones that it can free.
func (c *Collector) releaseDeleted(ctx context.Context) error {
	return c.releasePins(ctx, pinsOfDeleted(c.host.Snapshots()))
}

// releaseParent lets a purged parent go if this clone no longer needs it. A live parent's owner
// finds that out in ReleaseClones.
func (c *Collector) releaseParent(ctx context.Context) error {
	origin, needed := c.host.Snapshots().Origin()
	if needed || origin.Volume == uuid.Nil {
		return nil
	}
	return c.home.Uploads.Do(ctx, func(ctx context.Context) error { return volumelog.SweepPurged(ctx, c.home.Bucket, origin.Volume) })
}

// unpinBatch is how many clones fit into a journal note.
const unpinBatch = 64

func (c *Collector) releasePins(ctx context.Context, pins []volumelog.Pin) error {
	released, err := c.releasedPins(ctx, pins)
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(released, unpinBatch) {
		if err := c.host.Edit(ctx, unpinEdit(batch)); err != nil {
			return err
		}
	}
	return nil
}

// releasedPins returns those of the pins that their clones will never need again.
func (c *Collector) releasedPins(ctx context.Context, pins []volumelog.Pin) (released []volumelog.Pin, err error) {
	pins = slices.DeleteFunc(pins, func(p volumelog.Pin) bool {
		_, inProgress := c.cloning.Load(p.Clone)
		return inProgress
	})
	if err := c.env.Serving(); err != nil || len(pins) == 0 {
		return nil, err
	}
	err = c.home.Uploads.Do(ctx, func(ctx context.Context) (err error) {
		released, err = volumelog.ReleasedPins(ctx, c.home.Bucket, pins)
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

// withoutReleasedPins returns t without the pins that only keep deleted snapshots for clones that
// are gone, or nil if it has none.
func (c *Collector) withoutReleasedPins(ctx context.Context, t *volumelog.SnapshotTable) (*volumelog.SnapshotTable, error) {
	released, err := c.releasedPins(reserve.Use(ctx, reserve.PurgeBytes), pinsOfDeleted(t))
	if len(released) == 0 {
		return nil, err
	}
	return t.Apply(unpinEdit(released), 0)
}

func pinsOfDeleted(t *volumelog.SnapshotTable) []volumelog.Pin {
	deleted := slices.DeleteFunc(slices.Clone(t.All()), func(s volumelog.Snapshot) bool { return !s.Deleted })
	return (&volumelog.SnapshotTable{Snapshots: deleted}).Pins()
}
