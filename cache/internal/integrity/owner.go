package integrity

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// errOwnerUnknown wraps a failure of the bucket during the check for another owner.
var errOwnerUnknown = errors.New("cannot check for another owner")

// IdentifySuccessor runs when a cluster's owner has met a fence in the bucket. If another member
// put it, the cluster soon ends this node's role, and with it ctx. If another site has restored or
// purged the volume, nothing in the cluster ever will, so the volume is marked as fenced here.
func (c *Checker) IdentifySuccessor(ctx context.Context) {
	for retry := backoff.New(work.RetryFirst, work.RetryMax); c.env.Stopped() == nil; {
		// A restore fences first and opens its epoch later, so one look is not enough.
		if errors.Is(c.FenceIfSuperseded(ctx), work.ErrFenced) || retry.Wait(ctx) != nil {
			return
		}
	}
}

// CheckOwner is FenceIfSuperseded for a volume that is served.
func (c *Checker) CheckOwner(ctx context.Context) error {
	if err := c.env.Serving(); err != nil { // only a served volume knows its generation
		return err
	}
	return c.FenceIfSuperseded(ctx)
}

// checkSuccession is CheckOwner that also records a later epoch without its open object. A rollback
// of the bucket leaves one if it erases a takeover, and a restore takes it as proof of a gap. The
// caller's other checks find damage in this owner's own epoch.
func (c *Checker) checkSuccession(ctx context.Context) error {
	err, found := c.CheckOwner(ctx), ""
	if w := c.home.Writer(); w != nil && home.IsUnreadable(err) {
		if err = w.CheckLaterEpochs(ctx); home.IsDamage(err) {
			found = fmt.Sprintf("the bucket has part of a later owner's log, which stops a restore (%v): export the volume, and import it as a new one", err)
		}
	}
	if err != nil && !home.IsUnreadable(err) {
		return err
	}
	if found != c.Damage().stray {
		c.update(func(s *Damage) { s.stray = found })
	}
	return c.fenceIfReplaced(ctx)
}

// fenceIfReplaced fences the volume if another history has taken its epochs after a rollback of the
// bucket. Reads could return that history's data, and uploads would corrupt it.
func (c *Checker) fenceIfReplaced(ctx context.Context) error {
	w := c.home.Writer()
	if w == nil {
		return nil
	}
	err := w.CheckEpochs(ctx, c.host.Writers)
	if errors.Is(err, volumelog.ErrDiverged) && c.home.Writer() == w {
		return c.Fenced(err)
	}
	return err
}

// FenceIfSuperseded fences the volume and returns ErrFenced if another site has restored or purged it.
func (c *Checker) FenceIfSuperseded(ctx context.Context) error {
	generation := c.host.Ownership().Generation
	newest, err := volumelog.Newest(ctx, c.home.Bucket, c.env.ID)
	restored := func() bool {
		return lineage.RestoredSince(generation, newest.Generation) || c.home.Writer().SkippedBy(newest)
	}
	if err == nil && newest != nil && restored() {
		err = fmt.Errorf("%w: node %s has restored it; restore the volume to take it back", volumelog.ErrSuperseded, newest.Writer.Node)
	}
	if errors.Is(err, volumelog.ErrSuperseded) || errors.Is(err, volumelog.ErrPurged) {
		err = fmt.Errorf("%w: %w", work.ErrFenced, err)
		c.host.Fence(err)
	}
	return err
}

// Term returns the ownership term under which this node writes records to the volume's bucket. It
// fails if the node neither serves the volume nor has opened an epoch.
func (c *Checker) Term() (volumelog.Term, error) {
	if w := c.home.Writer(); w != nil {
		return w.Term(), nil
	}
	return c.host.Ownership(), c.env.Serving()
}

// ExplainFenced handles the error of a record's write. If the volume has a newer owner, it returns
// ErrStandby for a failover, and otherwise fences the volume.
func (c *Checker) ExplainFenced(ctx context.Context, err error) error {
	if !errors.Is(err, volumelog.ErrFenced) && !errors.Is(err, volumelog.ErrKeyMissing) {
		return err
	}
	if lost := c.FenceIfSuperseded(ctx); errors.Is(lost, work.ErrFenced) {
		return lost
	}
	switch {
	case !errors.Is(err, volumelog.ErrFenced):
		return err
	case c.env.Replicated:
		return fmt.Errorf("%w: %w", work.ErrStandby, err)
	}
	return c.Fenced(err)
}

// ConfirmOwner returns an error if another owner may have collected what the home map refers to.
func (c *Checker) ConfirmOwner(ctx context.Context) error {
	if c.home.Writer() != nil {
		if err := c.CheckOwner(ctx); err != nil && !home.IsUnreadable(err) {
			return cmp.Or(c.env.Serving(), ctx.Err(), fmt.Errorf("%w: %w", errOwnerUnknown, err))
		}
	}
	if err := c.env.Serving(); err != nil {
		return err
	}
	return c.host.Current()
}

// Fenced takes the volume out of service because the bucket has refused it, and returns the error.
func (c *Checker) Fenced(cause error) error {
	err := fmt.Errorf("%w: %w: this node no longer acknowledges writes; restore the volume to take it back", work.ErrFenced, cause)
	c.host.Fence(err)
	return err
}
