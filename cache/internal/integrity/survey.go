package integrity

import (
	"context"
	"errors"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Objects are often lost together: a bucket is emptied, or a lifecycle rule expires them. A loss that
// the known damage would not show therefore starts a survey, which is a scrub pass that reads no share
// of the data. The volume counts as damaged until that has finished.

// suspect starts a survey, unless the scrub is off.
func (c *Checker) suspect() {
	if c.node.ScrubInterval > 0 {
		c.update(func(s *Damage) { s.suspicions++ })
		c.survey.Raise()
	}
}

func (c *Checker) runSurvey(ctx context.Context) error {
	for pending := c.Damage().suspicions; pending > 0; pending = c.Damage().suspicions {
		if err := c.surveyOnce(ctx); err != nil {
			c.survey.Raise()
			if ctx.Err() == nil {
				c.env.Log.Warn("cannot check the bucket for more lost objects; will retry", "err", err)
			}
			return err
		}
		c.update(func(s *Damage) { s.suspicions -= pending })
	}
	return nil
}

func (c *Checker) surveyOnce(ctx context.Context) error {
	// A mirror repairs only a log whose owner it knows, and an emptied one names none.
	if c.lostEpoch.Load() == c.host.Ownership().Epoch {
		if err := c.host.Advance(ctx); err != nil {
			return err
		}
	}
	return c.scrubPass(ctx, c.newShare(0, true))
}

// Settle is Recheck that also finishes a survey.
func (c *Checker) Settle(ctx context.Context) error {
	if err := c.Recheck(ctx); err != nil || c.Damage().suspicions == 0 {
		return err
	}
	return c.InTask(ctx, &c.survey.Task, c.runSurvey)
}

// Probe reads the object that opens the volume's epoch, and starts a survey if that is missing. It
// makes no request if the node has opened no epoch, or has reported this object before. answered says
// that the bucket has the object, or is unreachable.
func (c *Checker) Probe(ctx context.Context) (answered bool) {
	w := c.home.Writer()
	if w == nil || c.node.ScrubInterval == 0 || c.env.Serving() != nil || c.lostEpoch.Load() == w.Term().Epoch {
		return false
	}
	_, err := volumelog.ReadHeader(ctx, c.home.Bucket, c.env.ID, volumelog.Position{Epoch: w.Term().Epoch})
	if !errors.Is(err, objectstore.ErrNotFound) {
		return true
	}
	if c.ConfirmOwner(ctx) == nil && c.home.Writer() == w {
		c.lostEpoch.Store(w.Term().Epoch)
		c.suspect()
	}
	return false
}
