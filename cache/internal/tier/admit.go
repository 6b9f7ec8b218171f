package tier

import (
	"context"
	"slices"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// admit calls queue, which checks that data is still the newest for its address and queues it for
// the disk. The disk updates in place, so both happen under one lock: otherwise a slow fetch or PUT
// could replace newer data, and the next read would miss. It reports whether all was queued.
func (t *Tier) admit(ctx context.Context, queue func() bool) (ok bool) {
	if !t.node.disk.Up() {
		return false
	}
	if t.env.FormatLevel.Load() >= keepLevel {
		t.node.disk.EnablePacking()
	}
	if t.env.FormatLevel.Load() >= poolLevel {
		t.node.disk.EnableInterleaving()
	}
	defer func() {
		if !ok {
			t.Refill()
		}
	}()
	select {
	case t.admitting <- struct{}{}: // even if ctx has ended
	default:
		select {
		case t.admitting <- struct{}{}:
		case <-ctx.Done():
			return false
		}
	}
	defer func() { <-t.admitting }()
	return queue()
}

// queuePart queues a part for the disk, given its frame. A frame that is lent is not copied.
func (t *Tier) queuePart(ctx context.Context, x *extent.Extent, frame []byte, lent bool, source readcache.Source) bool {
	data := payloadIn(frame, x)
	if data == nil {
		return false
	}
	if x.Kind == extent.Same {
		buf := wires[0].Get().(*[]byte)
		defer wires[0].Put(buf)
		data = (*buf)[:x.Sectors*work.SectorBytes]
		copyPart(data, frame, x)
		lent = false
	}
	piece := readcache.Piece{Sector: x.Start, Version: t.versionOf(x), Data: data}
	if lent {
		return t.diskFor(x).Lend(ctx, piece, source)
	}
	return t.diskFor(x).Write(ctx, piece, source)
}

// admitFetched admits the data in a range of the volume that comes from the given frames, unless
// the pool has it.
func (t *Tier) admitFetched(ctx context.Context, start, sectors uint64, run *frameRun, source readcache.Source) bool {
	t.node.disk.AwaitRoom(ctx) // not under the lock of admission, which uploads need
	defer t.node.pool.Save()
	return t.admit(ctx, func() bool {
		list, err := t.LookupClean(start, sectors)
		for x := range partsOf(list...) {
			frame := run.frameFor(&x)
			if frame == nil || t.inPool(x) {
				continue
			}
			if !t.queuePart(ctx, &x, frame, run.lent, source) {
				return false
			}
			t.node.pool.Remove(t.env.ID, x) // the pool may have fragments of it, which reads cannot use
		}
		return err == nil
	})
}

// Admit queues an object that is in the bucket and whose writes are still in the dirty map. It may
// take the payload out of b. Unless the volume is pinned, it does not wait for a disk that lags:
// what is skipped is fetched later.
func (t *Tier) Admit(ctx context.Context, list []extent.Extent, b *volumelog.Builder) {
	disk := t.node.disk
	if !disk.Up() || len(list) == 0 {
		return
	}
	if !t.Readable() && !disk.HasRoom() { // the writer has not begun, which is no reason to skip data
		_ = t.AwaitReadable(ctx) // if ctx has ended, the data is skipped below
	}
	if t.disk.Pinned() == 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, disk.TimeToLag())
		defer cancel()
	}
	lent := t.node.buffers.reserve(b)
	repeats := uint64(t.env.MaxObjectBytes) / work.SectorBytes // limits the expansion of repeated blocks
	queue := func(x extent.Extent) bool {
		if x.Kind == extent.Zero || x.Kind == extent.Same && x.Sectors > repeats {
			t.disk.Discard(ctx, x.Start, x.Sectors)
			return x.Kind == extent.Zero
		}
		if x.Kind == extent.Same {
			repeats -= x.Sectors
		}
		for part := range partsOf(x) {
			if !t.queuePart(ctx, &part, b.Frame(int(part.Loc.Sector/home.FrameSectors)), lent, readcache.Written) {
				t.skip(x)
				return false
			}
		}
		return true
	}
	rest := list
	t.admit(ctx, func() bool {
		var dirty []extent.Extent
		var y fair.Yielder
		all := true
		for ; len(rest) > 0; rest = rest[1:] {
			if len(rest)%32 == 0 {
				y.Step()
			}
			x := &rest[0]
			dirty = t.host.Dirty(x.Start, x.Sectors, dirty[:0])
			for _, d := range dirty {
				if d.LSN == x.LSN && !queue(x.Part(d.Start, d.Sectors)) {
					all = false
				}
			}
		}
		return all
	})
	for _, x := range rest {
		if x.Kind == extent.Data {
			t.skip(x)
		}
	}
	if lent {
		disk.AfterWrites(t.node.buffers.take(b))
	}
	i := slices.IndexFunc(list, func(x extent.Extent) bool { return x.Kind != extent.Zero })
	disk.AfterWrites(t.fills.begin(home.ObjectOf(&list[max(i, 0)])))
}

// Learn records the writer of an object, before the object enters the home map.
func (t *Tier) Learn(h *volumelog.Header) { t.lineage.learn(h.Epoch, h.Writer, h.FirstLSN) }

// HasDisk reports whether the cache's disk works.
func (t *Tier) HasDisk() bool { return t.node.disk.Up() }

// Discard frees the outdated data under the extents of an object that cannot be admitted. It
// spares the ranges that are in doubt.
func (t *Tier) Discard(ctx context.Context, list []extent.Extent) {
	for _, whole := range list {
		for _, x := range t.doubts.outside(whole) {
			t.node.pool.Remove(t.env.ID, x)
			t.disk.Discard(ctx, x.Start, x.Sectors)
		}
	}
	t.Refill()
}
