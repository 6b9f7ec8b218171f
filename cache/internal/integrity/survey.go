package integrity

import (
	"cmp"
	"context"
	"errors"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Objects are often lost together: a bucket is emptied, or a lifecycle rule expires them. A loss that
// the known damage would not show therefore starts a survey, which is a scrub pass that reads no share
// of the data. The volume counts as damaged until that has finished, also after a restart or failover.

// Suspect starts a survey, unless the scrub is off.
func (c *Checker) Suspect() {
	if c.node.ScrubInterval > 0 {
		c.requireSurvey()
	}
}

func (c *Checker) requireSurvey() {
	c.update(func(s *Damage) { s.Surveys++ })
	c.survey.Raise()
}

func (c *Checker) runSurvey(ctx context.Context) error {
	for pending := c.Damage().Surveys; pending > 0; pending = c.Damage().Surveys {
		if err := c.surveyOnce(ctx); err != nil {
			c.survey.Raise() // the term may be ending
			return err
		}
		c.update(func(s *Damage) { s.Surveys -= pending })
		c.tryRecordDamage(ctx)
	}
	return nil
}

func (c *Checker) surveyOnce(ctx context.Context) error {
	c.tryRecordDamage(ctx)
	// A mirror repairs only a log whose owner it knows, and an emptied one names none.
	if c.lostEpoch.Load() == c.host.Ownership().Epoch {
		if err := c.host.Advance(ctx); err != nil {
			return err
		}
	}
	return c.eachWindow(ctx, c.scrubStep)
}

// Settle is Recheck that also finishes a survey.
func (c *Checker) Settle(ctx context.Context) error {
	if err := c.Recheck(ctx); err != nil || c.Damage().Surveys == 0 {
		return err
	}
	return c.InTask(ctx, &c.survey, c.runSurvey)
}

// Continued notes that the node's epoch continues the log at p, whose start it has not read.
func (c *Checker) Continued(p volumelog.Position) {
	if p.Seq > 0 {
		c.continued.CompareAndSwap(0, p.Epoch)
	}
}

// ProbeBucket probes volumes of one bucket until it finds an intact one. After a loss it probes them
// all, because a volume that was repaired or created since proves nothing about the others.
func ProbeBucket(ctx context.Context, volumes []*Checker) {
	all := false
	for _, c := range volumes {
		all = c.newDamage.Swap(false) || all
	}
	for _, c := range volumes {
		switch intact, err := c.probe(ctx); {
		case errors.Is(err, objectstore.ErrNotFound):
			all = true
		case err != nil:
			if all {
				c.newDamage.Store(true) // for the next call
			}
			return
		case intact && !all:
			return
		}
	}
}

// probe reads the object that opens an epoch, which is never collected, and starts a survey if that is
// missing. It prefers the epoch that the node has continued, because the bucket may have been emptied
// just before its own began. It makes no request if the node has opened no epoch, or has reported the
// start of its own as lost.
func (c *Checker) probe(ctx context.Context) (intact bool, err error) {
	w := c.home.Writer()
	if w == nil || c.node.ScrubInterval == 0 || c.env.Serving() != nil || c.lostEpoch.Load() == w.Term().Epoch {
		return false, nil
	}
	epoch := cmp.Or(c.continued.Load(), w.Term().Epoch)
	_, err = volumelog.ReadHeader(ctx, c.home.Bucket, c.env.ID, volumelog.Position{Epoch: epoch})
	if home.IsDamage(err) && !errors.Is(err, objectstore.ErrNotFound) { // corrupt, but not removed
		return true, nil
	}
	if errors.Is(err, objectstore.ErrNotFound) && c.ConfirmOwner(ctx) == nil && c.home.Writer() == w {
		c.continued.Store(0)
		c.lostEpoch.Store(epoch)
		c.Suspect()
	}
	return err == nil, err
}
