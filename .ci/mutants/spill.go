package main

func init() {
	mutants = append(mutants, []mutant{
		{
			name: "spill: a spill file is not synced",
			file: "cache/journal/retain.go",
			from: "err = file.SyncData()",
			to:   "err = nil",
			test: powerCut,
		},
		{
			name: "spill: a manifest that may be durable is not replaced",
			file: "cache/journal/retain.go",
			from: " || s.unsure || ",
			to:   " || ",
			test: journal("TestRetainFailsAtEveryStep"),
		},
		{
			name: "spill: segments that the spill files replace are replayed too",
			file: "cache/journal/recover.go",
			from: "tail := max(end.tail, through+1)",
			to:   "tail := end.tail",
			test: powerCut,
		},
		{
			name: "spill: a holder's earlier spilled records are dropped",
			file: "cache/spill.go",
			from: "keep.From[h.id] = h.first",
			to:   "keep.From[h.id] = gen",
			test: engine("TestLaggingVolumeStopsNoNeighbour"),
		},
	}...)
}
