package main

// These changes break the rules of a mirror in cluster/replication/model/README.md.
func init() {
	const dir = "objectstore/volumelog/"
	mutants = append(mutants, []mutant{
		{
			name: "M3: the log is extended to a collected snapshot",
			file: dir + "mirror_bridge.go",
			from: "return !kept[s.Position]",
			to:   "return false",
			test: modelled("TestDisasters$"),
		},
	}...)
}
