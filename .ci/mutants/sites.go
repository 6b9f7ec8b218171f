package main

// simulated finds a bug by random sequences of the whole-system simulation. It searches the odd
// seeds, which have several sites.
var simulated = test{pkg: "./gateway", run: "TestSimulation$/[13579]$", env: []string{"ISERGATE_SEEDS=1200"}, replay: true}

// simulatedByDefault is for the bugs that the seeds of make test must find.
var simulatedByDefault = test{pkg: "./gateway", run: "TestSimulation$", env: []string{"ISERGATE_SEEDS=12"}, replay: true}

// These changes let a mirror delete on evidence from another bucket.
func init() {
	const dir, sweeper = "objectstore/volumelog/", "gateway/internal/mirror/deletions.go"
	mutants = append(mutants, []mutant{
		{
			name: "sites: a mirror's deletions ignore a clone that lives there",
			file: dir + "mirror_pins.go",
			from: "if found, err := Exists(ctx, b, p.Clone); err != nil || !found {",
			to:   "if _, err := Exists(ctx, b, p.Clone); true {",
			also: []edit{
				{dir + "mirror_pins.go", "lacking == uuid.Nil {", "true || lacking == uuid.Nil {"},
				{dir + "mirror_pins.go", "kept || err != nil {", "true || kept || err != nil {"},
			},
			test: simulated,
		},
		{
			name: "mirror: a delayed purge knows the writer only by node and generation",
			file: dir + "mirror_delete.go",
			from: "owner, err := b.claim(ctx, id, t.Node, source.Writers)",
			to: `owner, err := b.claim(ctx, id, t.Node, source.Writers)
				if err != nil { owner, err = Owner{Nodes: source.Last.Nodes, Generation: source.Last.Generation, IgnoreHolds: true}, nil }`,
			also: []edit{{sweeper, "livesThere := ", "livesThere := false && "}},
			test: test{pkg: "./gateway/internal/mirror", run: "TestPurgeSpares"},
		},
	}...)
}
