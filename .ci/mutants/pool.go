package main

// These changes break the use of uploaded journal segments as cache.
func init() {
	mutants = append(mutants, []mutant{
		{
			name: "pool: blocks of the journal are not verified",
			file: "cache/internal/pool/read.go",
			from: "w.err = errSeal",
			to:   "w.err = nil",
			test: engine("TestCorruptDataInTheJournalIsFetched"),
		},
		{
			name: "pool: blocks of another history are served",
			file: "cache/internal/pool/index.go",
			from: "PutUint64(b[24:], version)",
			to:   "PutUint64(b[24:], 0)",
			test: test{pkg: "./cache/internal/pool", run: "TestRead"},
		},
		{
			name: "pool: a replica keeps a former owner's records",
			file: "cache/tier.go",
			from: "first.Epoch == h.Epoch && last.Epoch == h.Epoch",
			to:   "first.Epoch <= h.Epoch && last.Epoch <= h.Epoch",
			test: engine("TestReplicaKeepsOnlyTheOwnersRecords"),
		},
		{
			name: "pool: a clone reads another history of its parent",
			file: "cache/internal/home/objects.go",
			from: "all[i].LSN == lsn && all[i].ID == id",
			to:   "all[i].ID == id",
			test: engine("TestCloneNeverGetsDataOfAParentsOtherHistory"),
		},
		{
			name: "pool: a spare takes records before its name is durable",
			file: "cache/journal/exchange.go",
			from: "return fsys.SyncDir(j.opts.Dir)",
			to:   "return nil",
			test: test{pkg: "./cache/journal", run: "TestExchange"},
		},
		{
			name: "pool: files survive a rollback of the journal",
			file: "cache/internal/pool/files.go",
			from: "generationOf(id) <= head",
			to:   "head > 0",
			test: test{pkg: "./cache/internal/pool", run: "TestOpenDeletesFilesThatCouldMisleadTheJournal"},
		},
		{
			name: "pool: writers overtake the spares",
			file: "cache/internal/tier/clean_wait.go",
			from: "return s.done, true",
			to:   "return nil, true",
			test: engine("TestOnlyHeavyWritersWaitForASpare"),
		},
	}...)
}
