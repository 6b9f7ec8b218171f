package main

// simulated finds a bug by random sequences of the whole-system simulation. It searches the odd
// seeds, which have several sites.
var simulated = test{pkg: "./gateway/internal/simulation", run: "TestSimulation$/[13579]$", env: []string{"ISERGATE_SEEDS=1200"}, replay: true}

// simulatedByDefault is for the bugs that the default seeds must find.
var simulatedByDefault = test{pkg: "./gateway/internal/simulation", run: "TestSimulation$", env: []string{"ISERGATE_SEEDS=12"}, replay: true}

// These changes let a mirror delete on evidence from another bucket.
func init() {
	const dir = "objectstore/volumelog/"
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
	}...)
}
