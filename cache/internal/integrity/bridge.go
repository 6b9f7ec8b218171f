package integrity

import (
	"context"
	"errors"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// A restore ends at the first unreadable object after the newest checkpoint, so an upload behind such
// a gap has not reached level object. A new checkpoint bridges the gap. It also lets a restore pass
// over the lost data, so it is written only if the policy or a caller asks for level object.

// SetNeedsObject says whether the volume's policy asks for level object.
func (c *Checker) SetNeedsObject(needs bool) { c.needsObject.Store(needs) }

// NeedsObject reports whether the volume's policy asks for level object.
func (c *Checker) NeedsObject() bool { return c.needsObject.Load() }

// AwaitBridge waits until no known damage would keep a restore from reaching the end of the log.
func (c *Checker) AwaitBridge(ctx context.Context) error {
	if !c.Damage().gap {
		return nil
	}
	c.waiters.Add(1)
	defer c.waiters.Add(-1)
	return c.destage.Await(ctx, func() bool {
		gap := c.Damage().gap
		if gap {
			c.bridge.Raise()
		}
		return !gap
	})
}

func (c *Checker) runBridge(ctx context.Context) error {
	err := c.bridgeGap(ctx)
	if err != nil {
		c.bridge.Raise() // the term may be ending
	}
	return c.outcome(err)
}

// bridgeGap tells later owners of a gap, and bridges it if level object is needed. It has a job of
// its own, because a verification can occupy that of rechecks for hours.
func (c *Checker) bridgeGap(ctx context.Context) error {
	if s := c.Damage(); !s.gap || s.Attach != "" {
		return nil // a successful attach raises the task again
	}
	recorded := c.recordDamage(ctx, nil)
	if !c.needsObject.Load() && c.waiters.Load() == 0 {
		return recorded
	}
	known := c.Damage()
	checkpoints, err := volumelog.ListCheckpoints(ctx, c.home.Bucket, c.env.ID)
	if err != nil {
		return err
	}
	needed := known.Log != ""
	for _, o := range known.Objects {
		passed := len(checkpoints) > 0 && o.Position.Before(checkpoints[len(checkpoints)-1])
		inherited := c.home.ObjectVolume(o.Position.Epoch) != c.env.ID
		needed = needed || o.mayBeGap() && !passed && !inherited
	}
	if needed {
		return errors.Join(c.checkpointPastDamage(ctx), c.recordDamage(ctx, nil))
	}
	c.update(func(s *Damage) { s.bridge(known) })
	return recorded
}

// mayBeGap reports whether no checkpoint is known to follow the object. Accepting a loss writes one.
func (o damagedData) mayBeGap() bool { return !o.bridged && !o.Accepted }

// bridge notes that a checkpoint follows the damage of an earlier state.
func (s *Damage) bridge(earlier *Damage) {
	if s.Log == earlier.Log {
		s.Log = ""
	}
	for key := range earlier.Objects {
		if o, ok := s.Objects[key]; ok {
			o.bridged = true
			s.Objects[key] = o
		}
	}
}
