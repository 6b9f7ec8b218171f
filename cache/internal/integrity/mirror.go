package integrity

import (
	"context"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// Mirrors is cache.Mirrors.
type Mirrors interface {
	Repair(ctx context.Context, bucket string, volume uuid.UUID, key string) (bool, error)
	Scrub(bucket string, volume uuid.UUID, selected func(volumelog.Position) bool)
}

// intactOrRepaired reads an object that is known to be needed, and repairs it if it can.
func (c *Checker) intactOrRepaired(ctx context.Context, p volumelog.Position) (bool, error) {
	if ok, err := c.home.Intact(ctx, p); ok || err != nil {
		return ok, err
	}
	return c.repairFromMirror(ctx, p)
}

// repairFromMirror reports whether a damaged data object is intact again.
func (c *Checker) repairFromMirror(ctx context.Context, p volumelog.Position) (bool, error) {
	if !c.PutBack(ctx, c.home.ObjectKey(p)) {
		return false, ctx.Err()
	}
	return c.home.Intact(ctx, p)
}

// PutBack replaces those of the objects that are missing or corrupt from a mirror, and reports whether
// it replaced any. The volume must need them. A failing mirror is only logged.
func (c *Checker) PutBack(ctx context.Context, keys ...string) (some bool) {
	for i := 0; i < len(keys) && c.node.Mirrors != nil; i++ {
		repaired, err := c.node.Mirrors.Repair(ctx, c.home.Bucket.URL(), c.env.ID, keys[i])
		if some = some || repaired; err != nil {
			if ctx.Err() == nil {
				c.env.Log.Warn("cannot repair an object from a mirror", "key", keys[i], "err", err)
			}
			break
		}
	}
	return some
}

// repairSnapshotMap reports whether it has put back the manifest of a snapshot or any part of its map.
func (c *Checker) repairSnapshotMap(ctx context.Context, s volumelog.Snapshot) bool {
	if c.node.Mirrors == nil || !c.hasSnapshot(s.ID) {
		return false
	}
	repaired := c.PutBack(ctx, volumelog.SnapshotKey(c.env.ID, s.Position))
	m, err := volumelog.ReadSnapshot(ctx, c.home.Bucket, c.env.ID, s, c.home.Keys)
	return err == nil && (c.PutBack(ctx, m.PartKeys()...) || repaired)
}
