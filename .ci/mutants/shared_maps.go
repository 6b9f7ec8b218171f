package main

// These changes break maps that rest on the bucket's layers.
func init() {
	const log, home = "objectstore/volumelog/", "cache/internal/home/"
	mutants = append(mutants, []mutant{
		{
			name: "shared maps: a lost part reads as zeros",
			file: home + "lookup.go",
			from: "if fill(start + sectors); err != nil {",
			to:   "if fill(start + sectors); err != nil && !IsDamage(err) {",
			test: engine("TestLostMapPartIsAnError"),
		},
		{
			name: "shared maps: a part that is not fetched yet reads as zeros",
			file: home + "lookup.go",
			from: "if fill(start + sectors); err != nil {",
			to:   "if fill(start + sectors); err != nil && fetch {",
			test: engine("TestSharedMapInAnOutage"),
		},
		{
			name: "shared maps: local blocks are not checked",
			file: "objectstore/internal/layers/stack_read.go",
			from: " && p.blockIntact(block, from)",
			to:   "",
			test: engine("TestDamagedLocalLayersAreFetchedAgain"),
		},
		{
			name: "shared maps: a discard uncovers the base",
			file: home + "home.go",
			from: "changes = o.withHoles()",
			to:   "_ = o.withHoles()",
			test: engine("TestSharedMapInAnOutage"),
		},
		{
			name: "shared maps: collected layers count as lost",
			file: home + "lookup.go",
			from: "case ahead:",
			to:   "case ahead && false:",
			test: engine("TestLaggingMapOutlivesItsLayers"),
		},
		{
			name: "shared maps: a restore does not look for missing parts",
			file: log + "walk_shared.go",
			from: "err = format.CheckListed(checking, &l, w.b)",
			to:   "_ = format.CheckListed",
			test: engine("TestRestoreSkipsACheckpointWithoutItsParts"),
		},
		{
			name: "shared maps: a replay moves onto a checkpoint that has lost a part",
			file: home + "base.go",
			from: "if next == nil || base.Local() {",
			to:   "if true {",
			test: engine("TestReplayStaysOffACheckpointWithoutItsParts"),
		},
		{
			name: "shared maps: the usage misses a split entry",
			file: "objectstore/internal/layers/stack.go",
			from: "e.End(), e.End()+format.Sector;",
			to:   "e.End(), e.End();",
			test: volumelog("TestSummedMapsAddUp"),
		},
		{
			name: "shared maps: a former owner deletes layers that its successor shares",
			file: log + "survey_shared.go",
			from: "successor == 0 || err != nil",
			to:   "successor >= 0",
			test: volumelog("TestSummedLayersOutlastTheirOwner"),
		},
		{
			name: "shared maps: a mirror misses the late layers of a former owner",
			file: "gateway/internal/mirror/layers.go",
			from: "m == nil || !m.Summed",
			to:   "m == nil || m.Summed",
			test: test{pkg: "./gateway/internal/mirror", run: "TestLateLayersOfAFormerOwnerAreCopied"},
		},
	}...)
}
