package pool

import "github.com/isergate/isergate/internal/invariants"

// maxRecounted keeps the recount out of tests with a large index, where it would be quadratic.
const maxRecounted = 256

func (s *segment) assertCounts() {
	if !invariants.Enabled {
		return
	}
	invariants.Ordered("N5: 0 <= extents <= blocks <= sectors of a segment", 0, s.extents, s.blocks, int64(s.sectors))
}

// assertTotalsLocked compares the running totals with a recount.
func (ix *Index) assertTotalsLocked() {
	if !invariants.Enabled || len(ix.segments)+len(ix.volumes) > maxRecounted {
		return
	}
	var memory int64
	var inSegments, inVolumes uint64
	for _, s := range ix.segments {
		memory, inSegments = memory+s.memory(), inSegments+s.sectors
	}
	for _, v := range ix.volumes {
		memory, inVolumes = memory+v.memory(), inVolumes+v.sectors
	}
	invariants.Equal("N5: bytes of memory counted for the index", ix.memory, memory)
	invariants.Equal("N6: live sectors by segment and by volume", inSegments, inVolumes)
}
