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
			name: "lineage: a replica of a restored volume loads any history",
			file: "cache/follow.go",
			from: "if epoch > lineage.MinSkip {",
			to:   "if epoch > lineage.MinSkip && false {",
			test: engine("TestMapIsNotBuiltFromTheFormerSitesWrites"),
		},
		{
			name: "lineage: a replica trusts a later epoch that its map does not lead to",
			file: "cache/follow.go",
			from: "Epoch: f.restored, Seq: 1}",
			to:   "Epoch: 1, Seq: 1}",
			test: engine("TestMapIsNotBuiltFromTheFormerSitesWrites"),
		},
		{
			name: "lineage: an owner without its map adopts the former site's writes",
			file: "cache/attach.go",
			from: "if at.Position.IsZero() && lineage.EverRestored(want.Generation) {",
			to:   "if false {",
			test: engine("TestMapIsNotBuiltFromTheFormerSitesWrites"),
		},
		{
			name: "lineage: a rebuilt map takes the former site's writes",
			file: "cache/lineage.go",
			from: "if lineage.RestoredSince(stored.Generation, r.generation) {",
			to:   "if lineage.RestoredSince(stored.Generation, 0) {",
			test: engine("TestMapIsNotBuiltFromTheFormerSitesWrites"),
		},
		{
			name: "lineage: a former site's flatten releases the pin of a restored clone",
			file: "objectstore/volumelog/pins.go",
			from: "current.Origin(); needed || err != nil {",
			to:   "current.Origin(); needed && false {",
			test: engine("TestFormerSitesFlattenKeepsThePin"),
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
			test: test{pkg: "./gateway/internal/mirror", run: "TestRepairRefuses"},
		},
		{
			name: "lineage: a past state may be another site's",
			file: "objectstore/volumelog/history.go",
			from: "if s.witness.Epoch == 0 || ",
			to:   "if s.witness.Epoch > 0 || ",
			test: test{pkg: "./gateway/internal/mirror", run: "TestPastStateIsNotAnotherSites"},
		},
	}...)
}
