package main

// These changes count copies that level quorum cannot rely on.
func init() {
	mutants = append(mutants, []mutant{
		{
			name: "sites: quorum is acknowledged with one copy",
			file: "cache/quorum.go",
			from: "if v.shortfall.Load() == nil {",
			to:   "if true {",
			test: simulatedByDefault,
		},
		{
			name: "quorum: a replica with a deleted journal stays in sync",
			file: "cluster/replicator/copies.go",
			from: "if follows && ",
			to:   "if false && follows && ",
			test: test{pkg: "./gateway/internal/scenario/cluster", run: "TestDeletedJournalIsNoCopy"},
		},
	}...)
}
