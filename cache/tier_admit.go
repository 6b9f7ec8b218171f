package cache

import (
	"context"
	"errors"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// admit calls queue, which checks that data is still the newest for its address and queues it for
// the disk. The disk updates in place, so both happen under one lock: otherwise a slow fetch or PUT
// could replace newer data, and the next read would miss. It reports whether all was queued.
func (v *Volume) admit(ctx context.Context, queue func() bool) (ok bool) {
	if !v.e.tier.disk.Up() {
		return false
	}
	defer func() {
		if !ok {
			v.refill()
		}
	}()
	select {
	case v.tier.admitting <- struct{}{}: // even if ctx has ended
	default:
		select {
		case v.tier.admitting <- struct{}{}:
		case <-ctx.Done():
			return false
		}
	}
	defer func() { <-v.tier.admitting }()
	return queue()
}

// queuePart queues a part for the disk, given its frame.
func (v *Volume) queuePart(ctx context.Context, x *extent.Extent, frame []byte, source readcache.Source) bool {
	data := payloadIn(frame, x)
	if data == nil {
		return false
	}
	if x.Kind == extent.Same {
		buf := wires[0].Get().(*[]byte)
		defer wires[0].Put(buf)
		data = (*buf)[:x.Sectors*sectorBytes]
		copyPart(data, frame, x)
	}
	return v.diskFor(x).Write(ctx, readcache.Piece{Sector: x.Start, Version: v.versionOf(x), Data: data}, source)
}

// frameRun is adjacent frames of one object. A frame that could not be read is nil.
type frameRun struct {
	first  volumelog.Location
	frames [][]byte
}

// frameFor returns the frame of a part, or nil if the run does not have it.
func (r *frameRun) frameFor(x *extent.Extent) []byte {
	loc := frameOf(x)
	i := (int(loc.Sector) - int(r.first.Sector)) / frameSectors
	if loc.Position() != r.first.Position() || i < 0 || i >= len(r.frames) {
		return nil
	}
	return r.frames[i]
}

// admitFetched admits the data in a range of the volume that comes from the given frames.
func (v *Volume) admitFetched(ctx context.Context, start, sectors uint64, run *frameRun, source readcache.Source) bool {
	return v.admit(ctx, func() bool {
		list, err := v.lookupClean(start, sectors)
		for x := range partsOf(list...) {
			if frame := run.frameFor(&x); frame != nil && !v.queuePart(ctx, &x, frame, source) {
				return false
			}
		}
		return err == nil
	})
}

// admitObject admits an object that is in the bucket and whose writes are still in the dirty map.
// It returns when they are readable from the disk, unless the disk has stalled.
func (v *Volume) admitObject(ctx context.Context, list []extent.Extent, b *builder) {
	var dirty []extent.Extent
	repeats := uint64(v.e.opt.MaxObjectBytes) / sectorBytes // limits the expansion of repeated blocks
	queue := func(x extent.Extent) bool {
		if x.Kind == extent.Zero || x.Kind == extent.Same && x.Sectors > repeats {
			v.tier.disk.Discard(ctx, x.Start, x.Sectors)
			return x.Kind == extent.Zero
		}
		if x.Kind == extent.Same {
			repeats -= x.Sectors
		}
		for part := range partsOf(x) {
			frame := b.Frame(int(part.Loc.Sector / frameSectors))
			if !v.queuePart(ctx, &part, frame, readcache.Written) {
				return false
			}
		}
		return true
	}
	v.admit(ctx, func() bool {
		all := true
		for _, x := range list {
			v.mu.RLock()
			dirty = v.dirty.Lookup(x.Start, x.Sectors, dirty[:0])
			v.mu.RUnlock()
			for _, d := range dirty {
				if d.LSN == x.LSN && !queue(x.Part(d.Start, d.Sectors)) {
					all = false
				}
			}
		}
		return all
	})
	v.e.tier.disk.Wait(ctx)
}

// admitFollowed admits an object that another node, or this one before a restart, has put. The
// payload comes from the journal, so replicas stay warm without downloading it.
func (v *Volume) admitFollowed(ctx context.Context, h *volumelog.Header, list []extent.Extent) {
	if len(list) == 0 {
		return
	}
	v.e.frameTables.Add(h)
	if h.Sources != nil {
		return // relocated data keeps its place in the cache
	}
	v.tier.lineage.learn(h.Epoch, h.Writer, h.FirstLSN)
	if !v.e.tier.disk.Up() {
		return
	}
	b, err := v.e.tier.builders.take(ctx)
	if err != nil {
		return
	}
	defer v.e.tier.builders.give(b)
	err = v.rebuildObject(ctx, b, h)
	if err == nil {
		v.admitObject(ctx, list, b)
		return
	}
	v.log.Debug("object not cached", "position", h.Position(), "err", err)
	for _, x := range list {
		v.tier.disk.Discard(ctx, x.Start, x.Sectors) // outdated
	}
	v.refill()
}

var errOtherRecords = errors.New("the journal has different writes under the object's LSNs")

// rebuildObject fills b with the payload of object h from the journal. Matching LSNs prove nothing,
// because a replica may hold uncommitted writes of a former owner, so the checksums must match too.
func (v *Volume) rebuildObject(ctx context.Context, b *builder, h *volumelog.Header) error {
	pinned := map[uint64]bool{}
	defer func() {
		for segment := range pinned {
			v.e.journal.Unpin(segment)
		}
	}()
	list := make([]extent.Extent, len(h.Extents))
	for i, e := range h.Extents {
		found, loc, err := v.destage.find(LSN(e.LSN))
		found.leave()
		if err != nil {
			return err
		}
		rec := found.rec
		if rec.Kind == journal.KindNote || e.Offset < rec.Offset || e.Offset+e.Length > rec.Offset+rec.Length {
			return errOtherRecords
		}
		if rec.PayloadBytes > 0 && !pinned[loc.Segment] {
			if !v.e.journal.Pin(loc.Segment) {
				return ErrGone
			}
			pinned[loc.Segment] = true
		}
		list[i] = v.extentOf(rec, loc, int32(h.BlockSize)).Part(e.Offset/sectorBytes, e.Length/sectorBytes)
		if e.Kind == volumelog.ExtentZero {
			list[i].Kind = extent.Zero // the owner may have detected zeros
		}
	}
	var g *journal.Gatherer
	select {
	case g = <-v.e.building:
		defer func() { v.e.building <- g }()
	case <-ctx.Done():
		return ctx.Err()
	}
	err := v.fill(b, g, h, list)
	if err == nil && !b.Matches(h, v.keys) {
		return errOtherRecords
	}
	return err
}
