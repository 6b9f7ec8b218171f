package integrity

import (
	"context"
	"errors"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// A restore needs two records besides the log: the wrapped data key and the settings. The owner has
// both in memory, so it stores them again when they are lost.

// RepairKey replaces a wrapped key that is missing or corrupt, or that this node cannot unwrap.
func (c *Checker) RepairKey(ctx context.Context) error {
	term, err := c.Term()
	if err != nil {
		return nil // the next owner to open an epoch stores the key
	}
	reported := c.Damage().key != ""
	replaced, err := c.home.Keys.Repair(ctx, c.home.Bucket, term)
	lost := errors.Is(err, volumelog.ErrKeyNotStored)
	if lost || err == nil && reported {
		c.update(func(s *Damage) {
			if s.key = ""; lost {
				s.key = err.Error()
			}
		})
	}
	switch {
	case replaced:
		c.env.Event("warning", "bucket_repaired", "the wrapped data key was missing, corrupt or wrapped with an unknown master key, and has been stored again")
	case lost && !reported:
		c.env.Event("error", "wrapped_key_lost", err.Error())
	case errors.Is(err, volumelog.ErrFenced):
		if err = c.ExplainFenced(ctx, err); !errors.Is(err, volumelog.ErrPurged) {
			return nil
		}
	}
	return err
}

// RepairRecords is RepairKey that also replaces lost settings. It fails for a locked volume.
func (c *Checker) RepairRecords(ctx context.Context) error {
	if err := c.home.Locked(); err != nil {
		return err
	}
	return c.InTask(ctx, &c.recheck, func(ctx context.Context) error {
		if err := c.RepairKey(ctx); err != nil {
			return err
		}
		return c.destage.RepairSettings(ctx)
	})
}

// clearCopyMark removes the mark of an unfinished first copy, for which a restore refuses the volume.
// Another site's mirror can leave one after the bucket was emptied. The caller has found that the log
// leads to the owner's position, so the volume cannot pass for an older state.
func (c *Checker) clearCopyMark(ctx context.Context) error {
	marked, err := volumelog.ClearCopyMark(ctx, c.home.Bucket, c.env.ID)
	if marked && err == nil {
		c.env.Event("warning", "bucket_repaired", "the mark of an unfinished copy would have stopped a restore, and has been removed")
	}
	return err
}
