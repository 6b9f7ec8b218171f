package main

// These changes break the invariant O9 of a volume's history.
func init() {
	const dir = "objectstore/volumelog/"
	disasters := modelled("TestDisasters$")
	mutants = append(mutants, []mutant{
		{
			name: "O9: the log of the history is collected",
			file: dir + "reach.go",
			from: "r.history = format.HistoryStart(snapshots)",
			to:   "r.history = Position{}",
			test: disasters,
		},
		{
			name: "O9: a past state ignores discards",
			file: dir + "history.go",
			from: "if h.Sources != nil || len(h.Extents) == 0 {",
			to:   "if h.Sources != nil || h.PayloadBytes == 0 {",
			test: disasters,
		},
	}...)
}
