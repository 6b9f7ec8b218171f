package tier

import (
	"context"
	"iter"
	"math"
	"slices"
	"sync"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/readcache"
)

// doubts lists the ranges in which the cache may be ahead of the home map. The map is saved only now
// and then, so a restart sets it back, but not the cache. The journal's records normally fill that gap.
// If they are void or skipped, their ranges are spared until the map has caught up, and then checked.
type doubts struct {
	mu     sync.Mutex
	ranges *extent.Map // nil if there are none
	lsn    uint64      // the highest among them
	epoch  uint64      // the newest that the node knew
}

func (d *doubts) any() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.ranges != nil
}

// outside returns the parts of x that are not in doubt.
func (d *doubts) outside(x extent.Extent) (rest []extent.Extent) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ranges == nil {
		return []extent.Extent{x}
	}
	at := x.Start
	for _, doubt := range append(d.ranges.Lookup(x.Start, x.Sectors, nil), extent.Extent{Start: x.End()}) {
		if at < doubt.Start {
			rest = append(rest, extent.Extent{Start: at, Sectors: doubt.Start - at, LSN: x.LSN})
		}
		at = doubt.End()
	}
	return rest
}

// take ends the doubts and returns them, unless one is above lsn.
func (d *doubts) take(lsn uint64) (ranges *extent.Map, epoch uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lsn > lsn {
		return nil, 0
	}
	ranges, epoch = d.ranges, d.epoch
	d.ranges, d.lsn, d.epoch = nil, 0, 0
	return ranges, epoch
}

// Doubt notes the dirty writes up to an LSN, which the home map will pass without their records. epoch
// is the newest that the node knows. It does no I/O.
func (t *Tier) Doubt(dirty iter.Seq[extent.Extent], lsn, epoch uint64) {
	d := &t.doubts
	d.mu.Lock()
	defer d.mu.Unlock()
	for x := range dirty {
		if x.Kind != extent.Data || x.LSN > lsn {
			continue
		}
		if d.ranges == nil {
			d.ranges = extent.NewMap()
		}
		d.ranges.Insert(x)
		d.lsn, d.epoch = max(d.lsn, x.LSN), max(d.epoch, epoch)
	}
}

// ResolveDoubts frees the doubted data that the home map does not name, unless a doubted write is above
// lsn. It reads at most that data, and only from the cache's disk. No object may be applied meanwhile.
func (t *Tier) ResolveDoubts(ctx context.Context, lsn uint64) {
	if t.home.At().Loading || ctx.Err() != nil {
		return
	}
	ranges, epoch := t.doubts.take(lsn)
	if ranges == nil || !t.HasDisk() || t.AwaitReadable(ctx) != nil {
		return
	}
	t.Settle(ctx)
	buf := make([]byte, lineBytes)
	var current []extent.Extent
	for doubt := range ranges.Walk() {
		if ctx.Err() != nil {
			break
		}
		current, _ = t.home.Lookup(doubt.Start, doubt.Sectors, current[:0]) // what it leaves out is freed
		// The pool's index has only LSNs, which a later writer may have uploaded again or reused.
		current = slices.DeleteFunc(current, func(x extent.Extent) bool { return t.lineage.epochOf(x.LSN) > epoch })
		at := doubt.Start
		for x := range partsOf(current...) {
			if !t.inPool(x) {
				if !t.onDisk(ctx, x, buf) {
					continue
				}
				t.node.pool.Remove(t.env.ID, extent.Extent{Start: x.Start, Sectors: x.Sectors, LSN: math.MaxUint64})
			}
			t.outdate(ctx, at, x.Start-at)
			at = x.End()
		}
		t.outdate(ctx, at, doubt.End()-at)
	}
	t.node.pool.Save()
	t.Settle(ctx)
	t.Rewarm()
	t.Refill()
}

// onDisk reports whether the volume's own lines have a part of the home map.
func (t *Tier) onDisk(ctx context.Context, x extent.Extent, buf []byte) bool {
	piece := []readcache.Piece{{Sector: x.Start, Version: t.versionOf(&x), Data: buf[:x.Sectors*work.SectorBytes]}}
	t.disk.VerifyFor(ctx, piece)
	return piece[0].Found
}
