package main

// These changes break a budget or a reference count, and an assertion in the code notices.
func init() {
	mutants = append(mutants, []mutant{
		{
			name: "invariants: uploaded bytes return to the budget twice",
			file: "cache/home.go",
			from: "v.budget.release(charge)",
			to:   "v.budget.release(2 * charge)",
			test: engine("TestCrash$"),
		},
		{
			name: "invariants: a pinned segment becomes free",
			file: "cache/journal/journal.go",
			from: "if !s.released || s.pins > 0 {",
			to:   "if !s.released {",
			test: powerCut,
		},
		{
			name: "invariants: the pool counts the memory of retired segments",
			file: "cache/internal/pool/order.go",
			from: "ix.totals.count(s, -1)\n\tdelete(ix.segments, s.id)",
			to:   "delete(ix.segments, s.id)",
			test: test{pkg: "./cache/internal/pool", run: "TestFilesAgainstAModel"},
		},
	}...)
}
