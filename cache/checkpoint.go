package cache

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// checkpointShare is the least ratio of the log's cost to that of its checkpoints.
	checkpointShare = 25
	// requestBytes is the least that an object counts for: a restore makes a request for each.
	requestBytes = 256 << 10
)

// logTail describes the log after the newest checkpoint.
type logTail struct {
	objects         int
	cost            int64 // in bytes
	checkpointBytes int64 // uploaded for that checkpoint; 0 if another term wrote it
}

func (t *logTail) add(bytes int64) {
	t.objects++
	t.cost += max(bytes, requestBytes)
}

// paysForCheckpoint reports whether another checkpoint is cheap beside the tail.
func (t logTail) paysForCheckpoint() bool { return t.cost >= checkpointShare*t.checkpointBytes }

func (h *home) logTail() logTail {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.tail
}

// writeCheckpoint writes the map to the bucket, if the epoch has at least the given number of
// objects, counting the one that opened it. The size in attrs is ignored.
func (h *home) writeCheckpoint(ctx context.Context, attrs volumelog.Attributes, objects uint64) error {
	return h.checkpointing.do(ctx, func() error { return h.putCheckpoint(ctx, attrs, objects) })
}

// putCheckpoint reuses no part of an earlier checkpoint. Once the log is collected, the two
// retained checkpoints are the only copies of the map, and one bad object must not spoil both.
func (h *home) putCheckpoint(ctx context.Context, attrs volumelog.Attributes, objects uint64) error {
	w, covered := h.writer.Load(), h.logTail()
	if w == nil {
		return nil
	}
	snap, at, err := h.snapshot(ctx)
	if err != nil {
		return err
	}
	defer snap.Close()
	if at.Position.Epoch != w.Epoch() || at.Position.Seq < objects {
		return nil
	}
	attrs.SizeBytes = uint64(at.Size)
	if err := w.SetAttributes(attrs); err != nil {
		return err
	}
	var m *volumelog.Manifest
	if c := (volumelog.Checkpoint{Position: at.Position, LSN: uint64(at.LSN), Time: at.Time}); at.Snapshots == nil {
		m, err = w.WriteCheckpoint(ctx, c, entriesOf(snap))
	} else {
		m, err = w.WriteMap(ctx, c, entriesOf(snap), volumelog.MapOptions{Snapshots: at.Snapshots})
	}
	if err != nil {
		return err
	}
	bytes := m.Bytes()
	h.counters.uploaded.Add(bytes)
	h.counters.checkpoints.Add(bytes)
	h.mu.Lock()
	h.tail = logTail{h.tail.objects - covered.objects, h.tail.cost - covered.cost, bytes}
	h.mu.Unlock()
	if m.Format < volumelog.Format3 { // otherwise collection deletes them, after the grace period
		_, err = w.CollectCheckpoints(ctx)
	}
	return err
}

// entriesOf yields a map in the form of a checkpoint.
func entriesOf(snap *homemap.Snapshot) iter.Seq2[volumelog.Entry, error] {
	return func(yield func(volumelog.Entry, error) bool) {
		err := snap.Walk(func(x extent.Extent) error {
			if !yield(entryOf(x), nil) {
				return errStopWalk
			}
			return nil
		})
		if err != nil && err != errStopWalk {
			yield(volumelog.Entry{}, err)
		}
	}
}

var errStopWalk = errors.New("walk stopped")

// entryOf is the inverse of homeExtent.
func entryOf(x extent.Extent) volumelog.Entry {
	en := volumelog.Entry{LSN: x.LSN, Offset: x.Start * sectorBytes, Length: x.Sectors * sectorBytes}
	switch x.Kind {
	case extent.Data:
		en.Kind = volumelog.ExtentData
	case extent.Zero:
		en.Kind = volumelog.ExtentZero
		return en
	case extent.Same:
		en.Kind, en.BlockLength = volumelog.ExtentSame, uint32(x.Loc.Block)*sectorBytes
	}
	en.Location = volumelog.Location{Epoch: uint64(x.Loc.Epoch), Seq: x.Loc.Ref, HeaderBlocks: x.Loc.Header, Sector: x.Loc.Sector}
	return en
}

// checkpointBucket writes the home map to the bucket, unless nothing was uploaded in this epoch.
func (v *Volume) checkpointBucket(ctx context.Context) error { return v.checkpointFrom(ctx, 2) }

func (v *Volume) checkpointFrom(ctx context.Context, objects uint64) error {
	if err := v.serving(); err != nil {
		return err
	}
	return v.home.writeCheckpoint(ctx, v.attributes(0), objects)
}

// attributes describes the volume at the given size.
func (v *Volume) attributes(size int64) volumelog.Attributes {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return volumelog.Attributes{Name: v.cfg.Name, SizeBytes: uint64(size), BlockSize: uint32(v.cfg.BlockSize)}
}

func (v *Volume) checkpointDue() bool {
	t := v.home.logTail()
	return v.home.writer.Load() != nil && t.objects >= v.e.opt.CheckpointObjects && t.paysForCheckpoint()
}

// queueCheckpoint waits for the volume's turn at its bucket, and writes a checkpoint if one is still
// due. A slow bucket therefore delays only its own volumes.
func (v *Volume) queueCheckpoint(ctx context.Context, due func() bool) error {
	return v.home.uploads.do(ctx, func(ctx context.Context) error {
		return v.outlet.checkpoints.do(ctx, func() error {
			if !due() {
				return nil
			}
			return v.checkpointBucket(ctx)
		})
	})
}

// writeCheckpoints writes the checkpoints that fall due or bridge a gap, until ctx ends.
func (v *Volume) writeCheckpoints(ctx context.Context) {
	for retry := backoff.New(turnFirst, time.Minute); ; {
		var err error
		select {
		case <-ctx.Done():
			return
		case <-v.destage.checkpoint:
			err = v.queueCheckpoint(ctx, v.checkpointDue)
		case <-v.damage.bridge:
			if err = v.bridgeGap(ctx); err != nil {
				v.damage.bridge.raise()
			}
		}
		if err == nil {
			retry.Reset()
		} else if ctx.Err() == nil {
			v.log.Warn("bucket checkpoint failed; the next checkpoint will cover it", "err", err)
			_ = retry.Wait(ctx) // the select notices the end of ctx
		}
	}
}

// finishCheckpoints writes the due checkpoints, which a shutdown would cancel. The log holds their
// data, so it gives up after CommandWait.
func (e *Engine) finishCheckpoints(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, e.opt.CommandWait)
	defer cancel()
	for _, v := range e.all() {
		if v.checkpointDue() {
			// The damage watcher ties the work to the ownership term.
			err := v.inWatcher(ctx, func(ctx context.Context) error { return v.queueCheckpoint(ctx, v.checkpointDue) })
			if err != nil {
				v.log.Warn("no bucket checkpoint at the end of the drain", "err", err)
			}
		}
	}
}
