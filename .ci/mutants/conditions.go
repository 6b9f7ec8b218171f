package main

// These changes rely on a fence that the store has begun to ignore.
func init() {
	fenced := test{pkg: "./gateway/internal/scenario/sites", run: "TestFormerOwnerDoesNotPassAnIgnoredFence"}
	mutants = append(mutants, []mutant{
		{
			name: "conditions: a silent writer does not look for its successor",
			file: "objectstore/volumelog/silence.go",
			from: "if !silent || ",
			to:   "if silent || !silent || ",
			test: fenced,
		},
		{
			name: "conditions: uploads need no proof",
			file: "gateway/internal/buckets/conditions.go",
			from: "time.Now().Add(-proofValid)); err != nil {",
			to:   "time.Now().Add(-proofValid)); false {",
			test: test{pkg: fenced.pkg, run: "TestStoreLosesAndRegainsConditionalWrites"},
		},
	}...)
}
