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
			name: "theft: every snapshot is the thief's own",
			file: "gateway/internal/admin/guards/table.go",
			from: "return caller == cmp.Or(info.TakenBy, api.LoginLinkCaller)",
			to:   `return cmp.Or(info.TakenBy, caller) != ""`,
			test: test{pkg: "./gateway/internal/scenario/volumes", run: "TestOnlyATokensOwnSnapshotsGoUnannounced"},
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
