package volume

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// flattenDepth is the number of ancestors from which a clone that continues its chain is
	// flattened in the background. From forceDepth on every clone is, because any may become a parent.
	flattenDepth = volumelog.MaxCloneDepth / 4
	forceDepth   = volumelog.MaxCloneDepth * 3 / 4
	// A snapshot from before the end of the flatten continues the chain. So from throttleDepth on, a
	// request for a clone waits up to throttleWait for that.
	throttleDepth = volumelog.MaxCloneDepth / 2
	throttleWait  = 10 * time.Second

	flattenCheck    = time.Second // how often a running flatten is checked for being wanted
	siblingWait     = time.Minute
	maxFlattenRetry = 10 * time.Minute
)

var errFlattenWaits = jobs.Wait(errors.New("the bucket is unreachable or full, or a handover or promotion is in progress"))

func (v *Volume) depth() int {
	if engine := v.Engine(); engine != nil {
		return engine.CloneDepth()
	}
	return 0
}

func (v *Volume) wantsFlatten() bool {
	entry := v.Entry()
	return !entry.Trashed() && entry.Deleting == nil && !v.unlisted.Load() && v.Copy.Assigned()
}

// dueForFlatten spares the many clones of one template, which would each store a copy of it.
func (v *Volume) dueForFlatten() bool {
	engine, depth := v.Engine(), v.depth()
	if engine == nil || depth < flattenDepth || !v.wantsFlatten() {
		return false
	}
	origin, _ := engine.Origin()
	return depth >= forceDepth || engine.SnapshotSummary().Clones > 0 || !v.hasSibling(origin.Volume)
}

// hasSibling reports whether this node holds another clone of the parent. A flattened one counts:
// otherwise each new clone would be the only one.
func (v *Volume) hasSibling(parent uuid.UUID) bool {
	return slices.ContainsFunc(v.set.All(), func(other *Volume) bool {
		engine := other.Engine()
		if other == v || engine == nil || other.Entry().Trashed() {
			return false
		}
		origin, _ := engine.Origin()
		return origin.Volume == parent
	})
}

// awaitSiblings gives the node's other volumes time to open, so that a clone does not look like the
// only one after a start.
func (s *Set) awaitSiblings(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, siblingWait)
	defer cancel()
	for _, v := range s.All() {
		_ = s.await(ctx, v.attempted) // at worst, one clone is copied without need
	}
}

func (v *Volume) flattenIfDeep() {
	if v.depth() >= flattenDepth {
		v.flattening.request(v.term, jobs.Job{Name: "clone-flatten", Run: v.flatten, MaxRetry: maxFlattenRetry})
	}
}

// mayFlatten reports whether the copy would not compete with more urgent uploads.
func (v *Volume) mayFlatten() bool {
	o, bucket := &v.set.opt, v.Entry().Bucket
	down, _ := o.Buckets.Outage(bucket)
	return down == nil && o.Buckets.FullSince(bucket) == nil && !o.Catalog.State().Standby.Role.Changing()
}

// flatten gives up once the copy is not wanted or has to wait. The next run continues it.
func (v *Volume) flatten(ctx context.Context) error {
	s := v.set
	s.flattening.Lock()
	defer s.flattening.Unlock()
	if v.dueForFlatten() {
		s.awaitSiblings(ctx)
	}
	if !v.dueForFlatten() {
		return nil
	}
	if !v.mayFlatten() {
		return errFlattenWaits
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watch := v.term.For(jobs.Subject{})
	defer watch.End()
	watch.Tick(flattenCheck, func(context.Context) {
		if !v.wantsFlatten() || !v.mayFlatten() {
			cancel()
		}
	})
	defer s.notify()
	_, err := s.Flatten(ctx, v.ID.String())
	if err != nil && (ctx.Err() != nil || v.checkServed() != nil) {
		return jobs.Wait(err)
	}
	return err
}

// AwaitFlatten delays the request that has made a clone, if its chain outruns the flattening.
func (s *Set) AwaitFlatten(ctx context.Context, id uuid.UUID) {
	if v := s.Get(id); v != nil && v.depth() >= throttleDepth {
		v.flattenIfDeep()
		ctx, cancel := context.WithTimeout(ctx, throttleWait)
		defer cancel()
		_ = s.await(ctx, func() bool { return !v.dueForFlatten() }) // the clone is usable anyway
	}
}
