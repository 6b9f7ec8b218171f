package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// An object that is missing may have been collected rather than lost: the map has changed since the
// lookup, or has not caught up with the bucket, or another owner has taken over.

// errRelocated makes a read look its range up again.
var errRelocated = errors.New("cache: the data has moved to another object")

// errOwnerUnknown wraps a failure of the bucket during the check for another owner.
var errOwnerUnknown = errors.New("cannot check for another owner")

// awaitAttached waits until the home map has all that earlier owners have uploaded.
func (v *Volume) awaitAttached(ctx context.Context) error {
	return v.whileAttachable(ctx, func(ctx context.Context) error {
		return v.awaitDestage(ctx, func() bool { return !v.destage.hello })
	})
}

// confirmOwner returns an error if another owner may have collected what the home map refers to.
func (v *Volume) confirmOwner(ctx context.Context) error {
	if v.home.writer.Load() != nil {
		if err := v.CheckOwner(ctx); err != nil && !isUnreadable(err) {
			return cmp.Or(v.serving(), ctx.Err(), fmt.Errorf("%w: %w", errOwnerUnknown, err))
		}
	}
	if err := v.serving(); err != nil || !v.replicated {
		return err
	}
	return v.rep.Current()
}

// awaitCurrentMap returns nil once no collector can be ahead of the home map.
func (v *Volume) awaitCurrentMap(ctx context.Context) error {
	if v.e.FormatLevel() < volumelog.Format3 {
		return nil
	}
	if err := v.awaitAttached(ctx); err != nil && !errors.Is(err, ErrBucketDamaged) {
		return err
	}
	return v.confirmOwner(ctx)
}

// missed returns the error for a read that found the object of x missing or corrupt.
func (v *Volume) missed(ctx context.Context, x *extent.Extent, cause error) error {
	if v.hasMoved(x) {
		return errRelocated
	}
	if err := v.awaitCurrentMap(ctx); errors.Is(err, errOwnerUnknown) {
		return fmt.Errorf("%w: %w", ErrBusy, err)
	} else if err != nil {
		return err
	}
	if v.hasMoved(x) {
		return errRelocated
	}
	return v.unreadable(x, cause)
}

// hasMoved reports whether a lookup would no longer return x.
func (v *Volume) hasMoved(x *extent.Extent) bool {
	now, err := v.home.Lookup(x.Start, x.Sectors, nil)
	return err != nil || len(now) != 1 || now[0] != *x
}

// confirmDamage records those of the unreadable objects that the volume still needs, and removes
// the others from bad.
func (v *Volume) confirmDamage(ctx context.Context, bad map[volumelog.Position]bool) error {
	if len(bad) == 0 {
		return nil
	}
	if err := v.awaitCurrentMap(ctx); err != nil {
		return err
	}
	c, err := v.home.census(ctx)
	if err != nil {
		return err
	}
	maps.DeleteFunc(bad, func(p volumelog.Position, _ bool) bool { return c.objects[p].extents == 0 })
	v.noteDamaged(bad)
	return nil
}
