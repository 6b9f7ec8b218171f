package cache

import (
	"context"
	"errors"
	"fmt"

	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// identifySuccessor runs when a cluster's owner has met a fence in the bucket. If another member
// put it, the cluster soon ends this node's role, and with it ctx. If another site has restored or
// purged the volume, nothing in the cluster ever will, so the volume is marked as fenced here.
func (v *Volume) identifySuccessor(ctx context.Context) {
	for retry := backoff.New(turnFirst, turnMost); v.over() == nil; {
		// A restore fences first and opens its epoch later, so one look is not enough.
		if errors.Is(v.fenceIfSuperseded(ctx), ErrFenced) || retry.Wait(ctx) != nil {
			return
		}
	}
}

// CheckOwner asks the bucket whether another site has restored or purged the volume, which an idle
// volume would not notice. If so, it fences the volume and returns ErrFenced. Any other error
// leaves the question open.
func (v *Volume) CheckOwner(ctx context.Context) error {
	if err := v.serving(); err != nil { // only a served volume knows its generation
		return err
	}
	return v.fenceIfSuperseded(ctx)
}

func (v *Volume) fenceIfSuperseded(ctx context.Context) error {
	v.mu.RLock()
	lineage := v.generation / volumelog.LineageStride
	v.mu.RUnlock()
	newest, err := volumelog.Newest(ctx, v.bucket(), v.id)
	if err == nil && newest != nil && newest.Generation/volumelog.LineageStride > lineage {
		err = fmt.Errorf("%w: node %s has restored it; restore the volume to take it back", volumelog.ErrSuperseded, newest.Writer.Node)
	}
	if errors.Is(err, volumelog.ErrSuperseded) || errors.Is(err, volumelog.ErrPurged) {
		err = fmt.Errorf("%w: %w", ErrFenced, err)
		v.stop(StateFenced, err)
	}
	return err
}

// Term returns the ownership term under which this node writes records to the volume's bucket. It
// fails if the node neither serves the volume nor has opened an epoch.
func (v *Volume) Term() (volumelog.Term, error) {
	if w := v.home.writer.Load(); w != nil {
		return w.Term(), nil
	}
	v.mu.RLock()
	defer v.mu.RUnlock()
	return volumelog.Term{Epoch: v.epoch, Generation: v.generation}, v.serving()
}

// explainFenced handles the error of a record's write. If the volume has a newer owner, it returns
// ErrStandby for a failover, and otherwise fences the volume.
func (v *Volume) explainFenced(ctx context.Context, err error) error {
	if !errors.Is(err, volumelog.ErrFenced) && !errors.Is(err, ErrKeyMissing) {
		return err
	}
	if lost := v.fenceIfSuperseded(ctx); errors.Is(lost, ErrFenced) {
		return lost
	}
	switch {
	case !errors.Is(err, volumelog.ErrFenced):
		return err
	case v.replicated:
		return fmt.Errorf("%w: %w", ErrStandby, err)
	}
	return v.hopeless(err)
}
