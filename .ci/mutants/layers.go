package main

// These changes break the sharing of layers between maps.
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
	}...)
}
