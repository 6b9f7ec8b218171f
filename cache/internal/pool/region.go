package pool

import (
	"cmp"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
)

// RegionLines is the size of a region: an aligned 1 GiB of a volume. Work on a whole volume passes over
// regions that never had data, and releases the lock between the others.
const (
	RegionLines   = 1 << 14
	regionSectors = RegionLines * lineSectors
)

type region struct {
	first uint32 // line

	// Guarded by volumeHits.mu.
	hits map[uint32]lineHits // by line
	hot  int                 // of hits
}

// regionIndex returns the place in v.regions of the region that contains a line, and whether it exists.
func (v *volume) regionIndex(line uint32) (int, bool) {
	return slices.BinarySearchFunc(v.regions, line&^(RegionLines-1), func(r *region, first uint32) int { return cmp.Compare(r.first, first) })
}

// regionFrom returns the region that contains a line, or else the next one, or nil.
func (v *volume) regionFrom(line uint32) *region {
	if i, _ := v.regionIndex(line); i < len(v.regions) {
		return v.regions[i]
	}
	return nil
}

// addRegions makes the regions that x touches.
func (v *volume) addRegions(x *extent.Extent) {
	for at := x.Start &^ (regionSectors - 1); at < x.End(); at += regionSectors {
		first := uint32(at / lineSectors)
		if i, found := v.regionIndex(first); !found {
			v.regions = slices.Insert(v.regions, i, &region{first: first})
		}
	}
}

// skipEmptyLocked returns the first sector from at on where a volume may have data, or extent.MaxSectors.
func (ix *Index) skipEmptyLocked(id uuid.UUID, at uint64) uint64 {
	if v := ix.volumes[id]; v != nil {
		if r := v.regionFrom(uint32(at / lineSectors)); r != nil {
			return max(at, uint64(r.first)*lineSectors)
		}
	}
	return extent.MaxSectors
}

// eachRegion calls visit with the locked hits of each region from a line on, until it returns false.
func (ix *Index) eachRegion(id uuid.UUID, from uint32, visit func(*volume, *region) bool) {
	for more := true; more; {
		more = false
		ix.withHits(id, func(v *volume) {
			if r := v.regionFrom(from); r != nil {
				from, more = r.first+RegionLines, visit(v, r)
			}
		})
	}
}
