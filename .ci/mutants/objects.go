package main

// modelled is the model-based test of the engine. It stops at the first seed that fails.
func modelled(run string) test {
	return test{pkg: "./gateway/internal/modeltest", run: run, env: []string{"ISERGATE_SEEDS=300"}, replay: true}
}

// These changes break the invariants O2 to O7 of the object tier.
func init() {
	const dir = "objectstore/volumelog/"
	collection, snapshots := modelled("TestCollection$"), modelled("TestSnapshots$")
	mutants = append(mutants, []mutant{
		{
			name: "O2: the snapshots that a checkpoint names are not roots",
			file: dir + "roots.go",
			from: "range m.Snapshots.All() {",
			to:   "range m.Snapshots.All()[:0] {",
			test: snapshots,
		},
		{
			name: "O2: the older checkpoint's data is not a root",
			file: dir + "roots.go",
			from: "released, retained, c.w.keys",
			to:   "released, retained[1:], c.w.keys",
			test: collection,
		},
		{
			name: "O2: a purged clone releases a pin that its own clones need",
			file: dir + "pins.go",
			from: "if q.Inherits {",
			to:   "if false {",
			test: snapshots,
		},
		{
			name: "O3: a clone is made without a pin in its parent's log",
			file: "cache/clone.go",
			from: "parent.pinFor(ctx, s, v.id)",
			to:   "ctx.Err()",
			test: snapshots,
		},
		{
			name: "O3: a checkpoint does not inherit the snapshot table",
			file: "cache/internal/home/checkpoint.go",
			from: "MapOptions{Snapshots: at.Snapshots}",
			to:   "MapOptions{}",
			test: snapshots,
		},
		{
			name: "O4: keys up to the newer checkpoint are deleted",
			file: dir + "roots.go",
			from: "Before(r.retained[0].Position)",
			to:   "Before(r.retained[1].Position)",
			test: collection,
		},
		{
			name: "O4: fences are collected",
			file: dir + "survey.go",
			from: "h.Kind == KindData",
			to:   "true",
			test: collection,
		},
		{
			name: "O5: a read of collected data fails before the map has caught up",
			file: "cache/internal/integrity/missing.go",
			from: "err := c.awaitCurrentMap(ctx); errors.Is(err, errOwnerUnknown)",
			to:   "err := ctx.Err(); work.Unreachable(err)",
			test: collection,
		},
		{
			name: "O5: a read does not wait for a reload of the map",
			file: "cache/internal/home/reload.go",
			from: "if r.running() {",
			to:   "if false {",
			test: collection,
		},
		{
			name: "O5: a read does not wait for a journaled rollback",
			file: "cache/snapshot.go",
			from: "s.rollback.Store(uint64(rollback))",
			to:   "_ = rollback",
			test: snapshots,
		},
		{
			name: "O6: relocation inserts data whatever the map holds",
			file: "cache/homemap/relocate.go",
			from: "for _, x := range current {",
			to:   "moved, current = append(moved, m.Extent), nil\nfor _, x := range current {",
			test: collection,
		},
		{
			name: "O6: an export moves a relocation's range without comparing its source",
			file: "cache/homemap/object.go",
			from: "if o.Header.Sources == nil {",
			to:   "if true {",
			test: test{pkg: "./gateway/internal/extract", run: "TestRelocationLosesToLaterWritesAndDiscards"},
		},
		{
			name: "O7: objects are encrypted without a random salt",
			file: dir + "writer.go",
			from: "rand.Read(f.salt[:])",
			to:   "rand.Read(f.salt[:0])",
			test: collection,
		},
		{
			name: "O7: the salt does not enter an object's key",
			file: "objectstore/internal/format/crypto.go",
			from: "Derive(k.Secret, salt, \"object \"",
			to:   "Derive(k.Secret, nil, \"object \"",
			test: modelled("TestKeystreamNeverRepeats"),
		},
		{
			name: "O7: the frames of an object share a nonce",
			file: "objectstore/internal/format/crypto.go",
			from: "le.PutUint32(nonce, uint32(index))",
			to:   "",
			test: modelled("TestKeystreamNeverRepeats"),
		},
		{
			name: "replica: the journal forgets the generation",
			file: "cache/recover.go",
			from: "max(r.generation, n.Generation)",
			to:   "max(r.generation, 0)",
			test: modelled("TestReplicaKeepsGeneration"),
		},
	}...)
}
