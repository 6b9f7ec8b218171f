package main

// These changes break defragmentation, and the export of fragmented volumes.
func init() {
	mutants = append(mutants, []mutant{
		{
			name: "defragmentation: every object of a batch gets the first one's data",
			file: "cache/internal/gc/sort.go",
			from: "r.Extents, r.Data = r.Extents[n:], r.Data[bytes:]",
			to:   "r.Extents = r.Extents[n:]",
			test: engine("TestFlattenGoesByAddress"),
		},
		{
			name: "defragmentation: an export omits data that is relocated meanwhile",
			file: "cache/scattered.go",
			from: "scatteredBatch, visit, visit)",
			to:   "scatteredBatch, visit, nil)",
			test: engine("TestReadScatteredFollowsRelocatedData"),
		},
	}...)
}
