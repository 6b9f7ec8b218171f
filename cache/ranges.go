package cache

import (
	"cmp"
	"context"
	"iter"
	"slices"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
)

// ReadRanges calls emit with the content of byte ranges of the snapshot, which are pairs of an offset
// and a length in whole blocks. It reads them object by object, without read-ahead, and downloads only
// the frames that hold their data. It does not change the cache's eviction order.
//
// emit gets the data in any order, and must not keep it. A sector may come more than once.
func (r *SnapshotReader) ReadRanges(ctx context.Context, ranges iter.Seq2[int64, int64], emit func(off int64, data []byte) error) error {
	s := newScatteredRead(r.v, emit)
	s.peek = r.v.tier.PeekExactly
	var list []extent.Extent
	for off, n := range ranges {
		if err := r.v.check(off, n); err != nil {
			return err
		}
		for end := off + n; off < end; off += scatteredRegion {
			found, err := s.lookupAll(ctx, uint64(off)/sectorBytes, uint64(min(end-off, scatteredRegion))/sectorBytes)
			if list = append(list, found...); err == nil && len(list) >= scatteredExtents {
				err, list = s.readByObject(ctx, list), list[:0]
			}
			if err != nil {
				return err
			}
		}
	}
	return s.readByObject(ctx, list)
}

// lookupAll is lookup that also returns the holes, as extents of zeros.
func (r *scatteredRead) lookupAll(ctx context.Context, start, sectors uint64) ([]extent.Extent, error) {
	list, err := r.lookup(ctx, start, sectors)
	pos := start
	holeTo := func(end uint64) {
		if pos < end {
			list = append(list, extent.Extent{Kind: extent.Zero, Start: pos, Sectors: end - pos})
		}
	}
	for _, x := range list { // not the holes, which are appended later
		holeTo(x.Start)
		pos = x.End()
	}
	holeTo(start + sectors)
	return list, err
}

// readByObject reads extents in batches that are contiguous in the log, so that neighbours in a frame
// share its download however far apart their addresses are.
func (r *scatteredRead) readByObject(ctx context.Context, list []extent.Extent) error {
	slices.SortFunc(list, func(a, b extent.Extent) int {
		return cmp.Or(home.ObjectOf(&a).Compare(home.ObjectOf(&b)), cmp.Compare(a.Loc.Sector, b.Loc.Sector))
	})
	for len(list) > 0 {
		n := 0
		for bytes := uint64(0); n < len(list) && bytes < scatteredBatch; n++ {
			bytes += list[n].Sectors * sectorBytes
		}
		slices.SortFunc(list[:n], func(a, b extent.Extent) int { return cmp.Compare(a.Start, b.Start) })
		if err := cmp.Or(ctx.Err(), r.read(ctx, list[:n])); err != nil {
			return err
		}
		list = list[n:]
	}
	return nil
}
