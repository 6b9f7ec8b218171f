package main

// These changes break the use of uploaded journal segments as cache.
func init() {
	mutants = append(mutants, []mutant{
		{
			name: "pool: a spare takes records before its name is durable",
			file: "cache/journal/exchange.go",
			from: "return fsys.SyncDir(j.opts.Dir)",
			to:   "return nil",
			test: test{pkg: "./cache/journal", run: "TestExchange"},
		},
	}...)
}
