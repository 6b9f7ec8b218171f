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
	var recount totals
	var mapMemory, inVolumes int64
	for id, s := range ix.segments {
		recount.count(s, 1)
		invariants.True("N7: a segment has its file, or is journaled", s.file == ix.files[id] && (s.file == nil) == (ix.journaled[id] == s))
	}
	for _, v := range ix.volumes {
		mapMemory, inVolumes = mapMemory+v.memory(), inVolumes+int64(v.sectors)
	}
	for id, f := range ix.files {
		invariants.True("N7: a file has its segment", f.segment == ix.segments[id])
		invariants.True("N7: no file is emptier than the first", f.weight() >= ix.emptiest.files[0].weight())
		invariants.Equal("N7: a file's seals are listed as resident", ix.resident.has(f), f.segment != nil && !f.paged)
	}
	invariants.Equal("N7: totals of the segments", ix.totals, recount)
	invariants.Equal("N5: bytes of memory counted for the maps", ix.mapMemory, mapMemory)
	invariants.Equal("N6: live sectors by segment and by volume", recount.sectors, inVolumes)
}
