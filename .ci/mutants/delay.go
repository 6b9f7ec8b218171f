package main

// These changes let a stolen token destroy data in spite of the deletion delay.
func init() {
	const volume = "gateway/internal/volume/"
	mutants = append(mutants, []mutant{
		{
			name: "theft: a deleted snapshot leaves no copy",
			file: volume + "snapshots.go",
			from: "return v.keepSnapshot(ctx, s)",
			to:   "return nil",
			test: simulated,
		},
		{
			name: "theft: a history is shortened at once",
			file: volume + "past.go",
			from: "case delay > 0 && keep < old:",
			to:   "case false:",
			test: simulated,
		},
	}...)
}
