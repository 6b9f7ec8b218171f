package main

// These changes confuse two histories of a volume.
func init() {
	mutants = append(mutants, []mutant{
		{
			name: "sites: a restore takes the next epoch",
			file: "internal/lineage/skip.go",
			from: "if next >= 1<<31 {",
			to:   "if next > 0 {",
			test: simulated,
		},
	}...)
}
