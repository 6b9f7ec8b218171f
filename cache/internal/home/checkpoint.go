package home

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// CheckpointShare is the least ratio of the log's cost to that of its checkpoints.
	CheckpointShare = 25
	// requestBytes is the least that an object counts for: a restore makes a request for each.
	requestBytes = 256 << 10
	// layeredRequestBytes replaces it for a layered checkpoint, which only has to walk the map.
	layeredRequestBytes = 4 << 20
	// overlayExtents is how many changes make a checkpoint due if the base has largeBase times as many.
	// They are then scattered, so each costs a page of its own, and the next snapshot a read.
	overlayExtents = 1 << 17
	largeBase      = 16
	// deepLayers is at how many layers a checkpoint is due, because snapshots merge only small ones.
	deepLayers = 32
)

// Tail describes the log after the newest checkpoint.
type Tail struct {
	objects         int
	cost            int64 // in bytes
	CheckpointBytes int64 // of that checkpoint's map; 0 if another term wrote it
	layered         bool

	extents int
	summed  bool // this term has stored a shared map, whose cost follows the tail
	layers  int  // of a snapshot since the checkpoint
}

func (t *Tail) add(bytes int64, extents int) {
	t.extents += extents
	t.objects++
	t.cost += max(bytes, requestBytes)
}

// PaysForCheckpoint reports whether another checkpoint is cheap beside the tail.
func (t Tail) PaysForCheckpoint() bool {
	least := CheckpointShare * t.CheckpointBytes
	return t.summed && t.cost >= CheckpointShare*requestBytes || t.cost >= least || t.layered && int64(t.objects)*layeredRequestBytes >= least
}

// Tail describes the log after the newest checkpoint.
func (h *Home) Tail() Tail {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.tail
}

// Schedule adds the job that writes checkpoints as they fall due.
func (h *Home) Schedule(term *jobs.Term) {
	term.Add(&h.checkpoint, jobs.Job{Name: "checkpoint", MaxRetry: 5 * time.Minute, Run: func(ctx context.Context) error {
		return h.env.Outcome(h.QueueCheckpoint(ctx, h.checkpointDue))
	}})
}

// ConsiderCheckpoint starts a checkpoint in the background if one is due.
func (h *Home) ConsiderCheckpoint() {
	if h.checkpointDue() {
		h.checkpoint.Raise()
	}
}

// FinishCheckpoint returns when no checkpoint is due.
func (h *Home) FinishCheckpoint(ctx context.Context) error {
	if !h.checkpointDue() {
		return nil
	}
	return h.checkpoint.Do(ctx, h.env.Serving, func(ctx context.Context) error { return h.QueueCheckpoint(ctx, h.checkpointDue) })
}

func (h *Home) checkpointDue() bool {
	t, o := h.Tail(), h.At().Overlay
	if base := o.manifest; o.shared() && t.objects > 0 && h.Writer() != nil {
		migrates := !t.summed && (base == nil || !base.Summed)
		scattered := t.extents >= overlayExtents && base != nil && base.Entries >= largeBase*overlayExtents
		if migrates || scattered || t.layers >= deepLayers || !t.summed && len(o.Applied) > maxApplied/2 {
			return true
		}
	}
	return h.Writer() != nil && t.objects >= h.opt.CheckpointObjects && t.PaysForCheckpoint()
}

// QueueCheckpoint waits for the volume's turn at its bucket, and writes a checkpoint if one is still
// due. A slow bucket therefore delays only its own volumes.
func (h *Home) QueueCheckpoint(ctx context.Context, due func() bool) error {
	return h.Uploads.Do(ctx, func(ctx context.Context) error {
		return h.checkpoints.Do(ctx, func() error {
			if !due() {
				return nil
			}
			return h.WriteCheckpoint(ctx)
		})
	})
}

// WriteCheckpoint writes the map to the bucket, unless nothing was uploaded in this epoch.
func (h *Home) WriteCheckpoint(ctx context.Context) error { return h.writeCheckpoint(ctx, 2) }

// WriteFirstCheckpoint writes the whole map to the bucket even if the epoch has only been opened.
func (h *Home) WriteFirstCheckpoint(ctx context.Context) error {
	h.DistrustLayers()
	return h.writeCheckpoint(ctx, 1)
}

// BucketChanged reports that the bucket may have been exchanged for a copy.
func (h *Home) BucketChanged() {
	h.Gate.Reset() // end the backoff
	if chain := h.chain.Load(); chain != nil {
		chain.Forget()
	}
}

// DistrustLayers makes the next stored map share nothing with earlier ones.
func (h *Home) DistrustLayers() {
	if chain := h.chain.Load(); chain != nil {
		chain.Distrust()
	}
}

// writeCheckpoint does nothing if the epoch has fewer objects, counting the one that opened it.
func (h *Home) writeCheckpoint(ctx context.Context, objects uint64) error {
	if err := h.env.Serving(); err != nil {
		return err
	}
	return h.merging.Do(ctx, func() error {
		h.mergeLayers(ctx)
		return h.checkpointing.Do(ctx, func() error {
			// The object that announces a snapshot follows at once, unless uploads fail.
			for chain, began := h.chain.Load(), time.Now(); chain != nil && chain.WouldDropMerge(h.At().Position) && time.Since(began) < work.RetryMax; {
				if err := backoff.Sleep(ctx, work.RetryFirst); err != nil {
					return err
				}
			}
			return h.putCheckpoint(ctx, objects)
		})
	})
}

func (h *Home) putCheckpoint(ctx context.Context, objects uint64) error {
	w, covered := h.Writer(), h.Tail()
	if w == nil {
		return nil
	}
	snap, at, err := h.viewToStore(ctx)
	if err != nil {
		return err
	}
	defer snap.Close()
	if at.Position.Epoch != w.Epoch() || at.Position.Seq < objects {
		return nil
	}
	if err := w.SetAttributes(h.Attributes(at.Size)); err != nil {
		return err
	}
	m, uploaded, err := h.putMap(ctx, w, snap, at, volumelog.MapOptions{Snapshots: at.Snapshots})
	if err != nil {
		return err
	}
	h.Counters.Checkpoints.Add(uploaded)
	h.mu.Lock()
	h.tail = Tail{
		objects: h.tail.objects - covered.objects, cost: h.tail.cost - covered.cost, extents: h.tail.extents - covered.extents,
		CheckpointBytes: m.Bytes(), layered: m.Layered, summed: m.Summed,
	}
	h.mu.Unlock()
	if m.Format < volumelog.Format3 { // otherwise collection deletes them, after the grace period
		_, err = w.CollectCheckpoints(ctx)
	}
	return err
}

// putMap stores a view of the map in the best format that the level allows, and returns the bytes of
// its new parts. The caller holds checkpointing.
func (h *Home) putMap(ctx context.Context, w *volumelog.Writer, view *View, at Meta, o volumelog.MapOptions) (m *volumelog.Manifest, uploaded int64, err error) {
	c, chain := volumelog.Checkpoint{Position: at.Position, LSN: at.LSN, Time: at.Time}, h.chain.Load()
	switch {
	case chain != nil && at.Overlay.shared():
		m, uploaded, err = h.putShared(ctx, chain, c, view, at.Snapshots, o)
	case chain != nil && h.env.Format4():
		m, uploaded, err = chain.Write(ctx, c, EntriesOf(view), at.Snapshots, o)
	case o.Snapshots == nil && o.Snapshot == uuid.Nil:
		m, err = w.WriteCheckpoint(ctx, c, EntriesOf(view))
	default:
		m, err = w.WriteMap(ctx, c, EntriesOf(view), o)
	}
	if err == nil && !m.Summed && m.Entries > volumelog.MaxPlainEntries/2 && !h.warnedOfSize.Swap(true) {
		h.env.Event("warning", "map_too_large", fmt.Sprintf("the volume has %d extents, and at twice as many its snapshots and checkpoints fail: finalize the upgrade", m.Entries))
	}
	if err == nil && !m.Layered {
		uploaded = m.Bytes()
	}
	h.Counters.Uploaded.Add(uploaded)
	return m, uploaded, err
}

// putShared stores the changes of a shared map, and offers the result as its next base.
func (h *Home) putShared(ctx context.Context, chain *volumelog.Chain, c volumelog.Checkpoint, view *View, t *volumelog.SnapshotTable, o volumelog.MapOptions) (*volumelog.Manifest, int64, error) {
	shared := volumelog.SharedMap{Store: h.opt.Layers.store, Base: view.base, Changes: view.changes, Follows: view.overlay.follows}
	stored, uploaded, err := chain.WriteShared(ctx, c, shared, t, o)
	if err != nil {
		if !view.base.Local() {
			err = h.explain(ctx, view.base, err)
		}
		return nil, uploaded, err
	}
	h.mu.Lock()
	h.tail.summed, h.tail.layers = true, len(stored.Manifest().Layers)
	h.mu.Unlock()
	h.offer(stored)
	return stored.Manifest(), uploaded, nil
}

// mergeLayers does the large merge that the next checkpoint may need, while snapshots go on.
func (h *Home) mergeLayers(ctx context.Context) {
	chain, at := h.chain.Load(), h.At()
	if chain == nil || !at.Overlay.shared() {
		return
	}
	uploaded, err := chain.Merge(ctx, volumelog.Checkpoint{Position: at.Position, LSN: at.LSN, Time: at.Time}, h.opt.Layers.store)
	if err != nil && ctx.Err() == nil {
		h.env.Log.Warn("cannot merge the layers of the volume's map; the next checkpoint will retry", "err", err)
	}
	h.Counters.Uploaded.Add(uploaded)
	h.Counters.Checkpoints.Add(uploaded)
}

// viewToStore is View for a checkpoint or a snapshot.
func (h *Home) viewToStore(ctx context.Context) (*View, Meta, error) {
	if err := h.shareIfLarge(); err != nil {
		return nil, Meta{}, err
	}
	return h.View(ctx)
}

// StoreSnapshot stores the map of s: a past one, or else the home map, which is at the position of s.
// A retry asks the bucket whether that is done, because it may have been exchanged for a copy since.
func (h *Home) StoreSnapshot(ctx context.Context, s volumelog.Snapshot, retry bool) error {
	if retry {
		if _, err := volumelog.ReadSnapshot(ctx, h.Bucket, h.env.ID, s, h.Keys); !errors.Is(err, objectstore.ErrNotFound) {
			return err
		}
	}
	if at := h.At(); s.IsPast() {
		var layers *volumelog.LayerStore
		if h.env.Format5() {
			layers = h.opt.Layers.store
		}
		_, uploaded, err := h.Writer().WritePastShared(meter.WithJob(ctx, meter.Restore), volumelog.Checkpoint{Position: at.Position, LSN: at.LSN, Time: at.Time}, at.Snapshots, s, layers)
		h.Counters.Uploaded.Add(uploaded)
		return err
	}
	return h.checkpointing.Do(ctx, func() error {
		view, at, err := h.viewToStore(ctx)
		if err != nil {
			return err
		}
		defer view.Close()
		_, _, err = h.putMap(ctx, h.Writer(), view, at, volumelog.MapOptions{Snapshot: s.ID, SizeBytes: uint64(s.SizeBytes)})
		return err
	})
}
