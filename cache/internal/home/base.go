package home

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// upkeep is the state of the job that moves a map to newer layers, fetches them and prunes the pages.
// It runs on replicas and followers too.
type upkeep struct {
	task  jobs.Task
	added sync.Once

	// Guarded by Home.mu.
	offered *volumelog.Stack // the next base
	look    bool             // the map may have grown large, or have a newer checkpoint

	objects, extents int // to append until the next look
}

// lookSoonLocked counts an appended object, and reports whether the job has to look. It needs mu.
func (h *Home) lookSoonLocked(extents int) bool {
	u := &h.upkeep
	if u.objects, u.extents = u.objects-1, u.extents-extents; u.objects > 0 && u.extents > 0 || !h.env.Format5() {
		return false
	}
	u.objects, u.extents, u.look = h.opt.CheckpointObjects, overlayExtents, true
	return true
}

// offer proposes a stored map as the next base, and takes over the caller's reference.
func (h *Home) offer(next *volumelog.Stack) {
	h.mu.Lock()
	if !h.released.Load() {
		h.upkeep.offered, next = next, h.upkeep.offered
	}
	h.mu.Unlock()
	next.Release()
	h.tend()
}

// Settled reports whether the node has the whole base, and no work on the map is pending.
func (h *Home) Settled() bool {
	base := h.retainBase()
	defer base.Release()
	h.mu.Lock()
	defer h.mu.Unlock()
	u := &h.upkeep
	return base.Local() && u.offered == nil && !u.look && !h.at.Overlay.Unpruned && u.task.Status().Started.IsZero()
}

// tend has the job run once more. The first call adds it.
func (h *Home) tend() {
	h.upkeep.added.Do(func() {
		h.opt.Layers.remember(h)
		h.env.Jobs.Add(&h.upkeep.task, jobs.Job{Name: "map-upkeep", Retry: work.RetryFirst, MaxRetry: 5 * time.Minute, Run: h.keepUp})
	})
	h.upkeep.task.Retry()
}

func (h *Home) keepUp(context.Context) error {
	if h.released.Load() || h.env.Stopped() != nil {
		return nil
	}
	ctx := meter.WithJob(h.env.Ctx, meter.Upload)
	err := cmp.Or(h.advanceBase(ctx), h.prune(ctx), h.fillBase(ctx))
	if errors.Is(err, homemap.ErrDamaged) {
		_ = h.host.MapDamaged(err) // it stops the volume
	}
	return h.env.Outcome(err)
}

// advanceBase moves to a newer base, if there is one. A map that does not depend on the bucket stays so.
func (h *Home) advanceBase(ctx context.Context) (err error) {
	h.mu.Lock()
	next, look := h.upkeep.offered, h.upkeep.look
	h.upkeep.offered, h.upkeep.look = nil, false
	h.mu.Unlock()
	if look {
		if err = h.shareIfLarge(); h.Shared() && h.Writer() != nil {
			h.ConsiderCheckpoint()
		} else if h.Shared() && next == nil {
			next, err = h.intactNewerBase(ctx)
		}
	}
	if next == nil {
		return err // the next look makes up for a failed one
	}
	base := h.retainBase()
	defer base.Release()
	if base.Local() {
		err = next.Fill(ctx)
	}
	if err == nil {
		err = h.rebase(next)
	}
	h.mu.Lock()
	if err != nil && !IsUnreadable(err) && h.upkeep.offered == nil && !h.released.Load() {
		h.upkeep.offered, next = next, nil
	}
	h.mu.Unlock()
	next.Release()
	return err
}

// intactNewerBase is newerBase for a map that need not move. A load may have skipped that checkpoint
// because it has lost a part. If the present base is local, advanceBase fetches all parts anyway.
func (h *Home) intactNewerBase(ctx context.Context) (*volumelog.Stack, error) {
	base := h.retainBase()
	defer base.Release()
	next, _, err := h.newerBase(ctx)
	if next == nil || base.Local() {
		return next, err
	}
	if err := next.CheckListed(ctx); err != nil {
		next.Release()
		return nil, err
	}
	return next, nil
}

// newerBase returns the newest checkpoint that can replace the base, or nil. ahead says that the bucket
// has a checkpoint which the map has not reached.
func (h *Home) newerBase(ctx context.Context) (next *volumelog.Stack, ahead bool, err error) {
	all, err := volumelog.ListCheckpoints(ctx, h.Bucket, h.env.ID)
	at := h.At()
	for _, p := range slices.Backward(all) {
		if at.Position.Before(p) {
			ahead = true
			continue
		}
		if p.Before(at.Overlay.Since) {
			break
		}
		m, err := volumelog.ReadCheckpointManifest(ctx, h.Bucket, h.env.ID, p, h.Keys)
		if IsDamage(err) { // it may have been collected since the listing
			newer, listErr := volumelog.ListCheckpoints(ctx, h.Bucket, h.env.ID)
			if err = cmp.Or(listErr, err); listErr == nil && !slices.Equal(all, newer) {
				return h.newerBase(ctx)
			}
		}
		if base := at.Overlay.manifest; err != nil || !at.Overlay.follows(m) || base != nil && slices.Equal(m.Layers, base.Layers) {
			return nil, ahead, err
		}
		return h.opt.Layers.store.Open(h.Bucket, m), ahead, nil
	}
	return nil, ahead, err
}

// rebase makes a stored map of the volume the base, unless the pages do not follow it.
func (h *Home) rebase(next *volumelog.Stack) error {
	h.apply.Lock()
	defer h.apply.Unlock()
	at, m := h.at, next.Manifest()
	if !at.Overlay.follows(m) {
		return nil
	}
	at.Overlay.Since, at.Overlay.Unpruned = m.Position, true
	return h.setBaseLocked(at, next)
}

// setBaseLocked publishes a position with a new base.
func (h *Home) setBaseLocked(at Meta, base *volumelog.Stack) (err error) {
	if h.released.Load() {
		return homemap.ErrClosed
	}
	if at.Overlay.Base, err = base.Encode(); err != nil {
		return err
	}
	at.Overlay.manifest = base.Manifest()
	base.Retain()
	h.base.Swap(base).Release()
	h.setLocked(at)
	return nil
}

// fillBase fetches the rest of the base, so that the map outlasts an outage of the bucket.
func (h *Home) fillBase(ctx context.Context) error {
	base := h.retainBase()
	defer base.Release()
	if base.Local() {
		return nil
	}
	return h.explain(ctx, base, h.fills.Do(ctx, func() error { return base.Fill(ctx) }))
}

// prune removes from the pages what the base has, once the saved map names that base.
func (h *Home) prune(ctx context.Context) (err error) {
	o := h.At().Overlay
	if !o.Unpruned {
		return nil
	}
	step := func(f func() error) error {
		h.apply.Lock()
		defer h.apply.Unlock()
		if err := cmp.Or(ctx.Err(), h.env.Stopped()); err != nil {
			return err
		}
		// A save would stamp the map of a volume that has yet to compare it with the journal.
		if h.at.Overlay.manifest != o.manifest || h.env.In(work.Opening) {
			return work.ErrBusy
		}
		return f()
	}
	save := func() error { return h.saveLocked(ctx) }
	if h.Saved().Overlay.manifest != o.manifest {
		err = step(save)
	}
	var y fair.Yielder
	pages, seen := h.Map.PresentPages(), 0
	for page, more := uint64(0), true; more && err == nil; y.Step() {
		err = step(func() (err error) {
			page, err = h.Map.Prune(page, func(x extent.Extent) bool {
				seen++
				return ObjectOf(&x).Before(o.Since)
			})
			if more = page > 0; !more && err == nil {
				at := h.at
				at.Overlay.Unpruned = false
				h.setLocked(at)
			}
			return err
		})
	}
	// A save deletes a limited number of records. It takes few along with the next change.
	for ; err == nil && pages >= prunedPerSave && h.Map.HasStalePages(); pages -= prunedPerSave {
		err = step(save)
	}
	if err == nil && seen >= migratedExtents {
		err = h.opt.Layers.compactPages()
	}
	return err
}

// migratedExtents is more than the pages usually hold over a base.
const migratedExtents = 16 * overlayExtents

// prunedPerSave is how many pruned pages are worth a save of their own.
const prunedPerSave = 256

// releaseLayers ends the home's use of layers. Those of the saved map stay on the node.
func (h *Home) releaseLayers() {
	h.apply.Lock()
	defer h.apply.Unlock()
	h.released.Store(true)
	h.base.Swap(nil).Release()
	h.mu.Lock()
	offered := h.upkeep.offered
	h.upkeep.offered = nil
	h.mu.Unlock()
	offered.Release()
	if chain := h.chain.Load(); chain != nil {
		chain.Close()
	}
	h.opt.Layers.forget(h)
}
