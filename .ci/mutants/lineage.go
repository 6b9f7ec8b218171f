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
		{
			name: "lineage: a missing term has kept every write",
			file: "internal/lineage/lineage.go",
			from: "return !adjacent || !t.KeptKnown",
			to:   "return !t.KeptKnown",
			test: test{pkg: "./internal/lineage", run: "TestLocateInEveryHistory"},
		},
		{
			name: "lineage: a clone is repaired from any history of its parent",
			file: "objectstore/volumelog/mirror_repair.go",
			from: "return b.sharesAncestor(ctx, id, holder)",
			to:   "return true, nil",
			test: test{pkg: "./internal/mirror", run: "TestRepairRefuses"},
		},
		{
			name: "lineage: a past state may be another site's",
			file: "objectstore/volumelog/history.go",
			from: "if s.witness.Epoch == 0 || ",
			to:   "if s.witness.Epoch > 0 || ",
			test: test{pkg: "./internal/mirror", run: "TestPastStateIsNotAnotherSites"},
		},
	}...)
}
