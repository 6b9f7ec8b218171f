package main

// These changes break the use of uploaded journal segments as cache.
func init() {
	mutants = append(mutants, []mutant{
		{
			name: "recent: blocks of the journal are not verified",
			file: "cache/internal/recent/read.go",
			from: " && slices.Equal(seals, s.seals[from:to])",
			to:   "",
			test: engine("TestCorruptDataInTheJournalIsFetched"),
		},
		{
			name: "recent: blocks of another history are served",
			file: "cache/internal/recent/index.go",
			from: "PutUint64(b[24:], version)",
			to:   "PutUint64(b[24:], 0)",
			test: test{pkg: "./cache/internal/recent", run: "TestRead"},
		},
		{
			name: "recent: a replica keeps a former owner's records",
			file: "cache/tier.go",
			from: "first.Epoch == h.Epoch && last.Epoch == h.Epoch",
			to:   "first.Epoch <= h.Epoch && last.Epoch <= h.Epoch",
			test: engine("TestReplicaKeepsOnlyTheOwnersRecords"),
		},
		{
			name: "recent: a clone reads another history of its parent",
			file: "cache/internal/home/objects.go",
			from: "all[i].LSN == lsn && all[i].ID == id",
			to:   "all[i].ID == id",
			test: engine("TestCloneNeverGetsDataOfAParentsOtherHistory"),
		},
	}...)
}
