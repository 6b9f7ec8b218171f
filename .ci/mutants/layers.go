package main

// These changes break the sharing of layers between maps, and thinning.
func init() {
	const dir = "objectstore/volumelog/"
	snapshots := modelled("TestSnapshots$")
	mutants = append(mutants, []mutant{
		{
			name: "layers: a map keeps only the layer that it wrote",
			file: dir + "reach.go",
			from: "return r.sources[attemptOf(o.Key)] != nil",
			to:   "return r.checkpoints[o.Position] || r.snapshots[o.Position]",
			test: snapshots,
		},
		{
			name: "layers: a snapshot keeps no layer",
			file: dir + "reach.go",
			from: "return r.sources[attemptOf(o.Key)] != nil",
			to:   "return r.sources[attemptOf(o.Key)] != nil && len(r.checkpoints) > 0",
			test: snapshots,
		},
		{
			name: "layers: a purge deletes the layers of a pinned snapshot",
			file: dir + "pins.go",
			from: "range append(m.PartKeys(), key)",
			to:   "range []string{key}",
			test: snapshots,
		},
		{
			name: "layers: discards are left out",
			file: dir + "chain.go",
			from: "x.Kind == ExtentZero {",
			to:   "false {",
			test: snapshots,
		},
		{
			name: "layers: a rollback goes unnoticed",
			file: dir + "chain.go",
			from: "d.noted = c.from <= c.last.Seq && m.Seq <= c.next",
			to:   "d.noted = true",
			test: snapshots,
		},
		{
			name: "layers: a flattened clone keeps its parent's layers",
			file: dir + "chain.go",
			from: "return l.Volume != m.Volume",
			to:   "return false",
			test: engine("TestCloneSharesItsParentsMap"),
		},
		{
			name: "layers: a merge drops the usage of the merged layers",
			file: dir + "chain.go",
			from: "for _, h := range merged {",
			to:   "for _, h := range merged[:0] {",
			test: volumelog("TestChainKeepsEveryMap"),
		},
		{
			name: "layers: a failed attempt is not the base of the next",
			file: dir + "chain.go",
			from: "c.last, c.used = m, used",
			to:   "if _, err := c.w.publish(ctx, m); err != nil {\nreturn nil, 0, err\n}\nc.last, c.used = m, used",
			test: volumelog("TestChainContinuesFromAFailedAttempt"),
		},
		{
			name: "layers: a lost layer is shared again",
			file: "cache/internal/gc/sweep.go",
			from: "c.home.DistrustLayers()",
			to:   "_ = c",
			test: engine("TestLostLayerStopsDeletionUntilItIsReplaced"),
		},
		{
			name: "thinning: snapshots before a rollback count as one line",
			file: dir + "thin_write.go",
			from: "snapshot.LSN > root.Snapshots.Base.LSN",
			to:   "true",
			test: engine("TestThinningKeepsBothSidesOfARollback"),
		},
		{
			name: "thinning: dropped sectors read as zeros",
			file: dir + "thin.go",
			from: "return f.thin == nil || f.thin.has(from, from+uint64(n))",
			to:   "return from+uint64(n) > 0",
			test: engine("TestThinningKeepsBothSidesOfARollback"),
		},
		{
			name: "thinning: a corrupt version replaces the original",
			file: dir + "survey.go",
			from: "_, err := t.read(ctx, c.b, c.w.keys);",
			to:   "err := t.readHeader(ctx, c.b, c.w.keys, -1);",
			test: volumelog("TestCorruptThinnedObjectReplacesNothing"),
		},
		{
			name: "thinning: a purge deletes the thinned objects of a pinned snapshot",
			file: dir + "pins.go",
			from: "pinned[LogKey(t.Volume, stored.Position)]",
			to:   "false",
			test: engine("TestOldSnapshotAndItsCloneStopPinningGarbage"),
		},
	}...)
}
