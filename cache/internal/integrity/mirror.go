package integrity

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// Mirrors is cache.Mirrors.
type Mirrors interface {
	Repair(ctx context.Context, bucket string, volume, holder uuid.UUID, p volumelog.Position) (bool, error)
	Scrub(bucket string, volume uuid.UUID, selected func(volumelog.Position) bool)
}

// intactOrRepaired reads an object that is known to be needed, and repairs it if it can.
func (c *Checker) intactOrRepaired(ctx context.Context, p volumelog.Position) (bool, error) {
	if ok, err := c.home.Intact(ctx, p); ok || err != nil {
		return ok, err
	}
	return c.repairFromMirror(ctx, p)
}

// repairFromMirror reports whether a damaged object is intact again. A failing mirror is no error.
func (c *Checker) repairFromMirror(ctx context.Context, p volumelog.Position) (bool, error) {
	if c.node.Mirrors == nil {
		return false, nil
	}
	repaired, err := c.node.Mirrors.Repair(ctx, c.home.Bucket.URL(), c.env.ID, c.home.ObjectVolume(p.Epoch), p)
	if err != nil && ctx.Err() == nil {
		c.env.Log.Warn("cannot repair an object from a mirror", "key", c.home.ObjectKey(p), "err", err)
	}
	if !repaired {
		return false, ctx.Err()
	}
	if repaired, err = c.home.Intact(ctx, p); repaired {
		c.env.Event("warning", "bucket_repaired", fmt.Sprintf("object %s was put back from a mirror", c.home.ObjectKey(p)))
	}
	return repaired, err
}
