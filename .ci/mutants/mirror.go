package main

// These changes break the rules of a mirror in cluster/replication/model/README.md.
func init() {
	const dir = "objectstore/volumelog/"
	mirror := func(run string) test { return test{pkg: "./gateway/internal/mirror", run: run} }
	mutants = append(mutants, []mutant{
		{
			name: "mirror's deletions: a thinned object is read before its original is due",
			file: dir + "survey.go",
			from: "!slices.ContainsFunc(versions, c.wants)",
			to:   "len(versions) == 0",
			test: volumelog("TestDeleterReadsEvidenceOnceAndOnlyWhenDue"),
		},
		{
			name: "mirror's deletions: a replaced thinned object counts as verified",
			file: dir + "survey.go",
			from: "h.verified && h.listed == o.fingerprint()",
			to:   "h.verified",
			also: []edit{{dir + "survey.go", "; h.listed == o.fingerprint() {", "; h.verified {"}},
			test: volumelog("TestDeleterDistrustsReplacedEvidence"),
		},
		{
			name: "mirror's deletions: a replaced layer counts as read back",
			file: dir + "survey.go",
			from: "fingerprints[attempt] != before",
			to:   "before == 0",
			test: volumelog("TestDeleterDistrustsReplacedEvidence"),
		},
		{
			name: "mirror: a copy that a restore refuses is current after a comparison",
			file: "gateway/internal/mirror/audit.go",
			from: "s.refused = true",
			to:   "s.refused = false",
			test: mirror("TestCopyThatARestoreRefusesIsNotCurrent"),
		},
		{
			name: "mirror: the check of a copy ignores a recorded loss",
			file: dir + "examine.go",
			from: "err != nil || !x.mayLackData() {",
			to:   "err != nil || !x.mayLackData() || true {",
			test: mirror("TestWaitFailsIfBothBucketsLackOlderData"),
		},
		{
			name: "mirror: a refused copy is checked twice a minute for good",
			file: "gateway/internal/mirror/stream.go",
			from: "min(time.Since(s.behind)/10, time.Hour)",
			to:   "0",
			test: mirror("TestWaitFailsIfBothBucketsLackOlderData"),
		},
		{
			name: "M1: uploads are repeated in any order",
			file: "gateway/internal/mirror/stream.go",
			from: "s.queue[0].number > u.after",
			to:   "true",
			test: mirror("TestUploadsAreRepeatedFromMemory"),
		},
		{
			name: "M1: a snapshot is announced without its manifest",
			file: "gateway/internal/mirror/stream.go",
			from: "return !s.snapshots[x.Position]",
			to:   "return false",
			test: mirror("TestSnapshotWhosePutSeemedToFail"),
		},
		{
			name: "M3: a temporary fence takes the key of data",
			file: dir + "mirror_bridge.go",
			from: "return u.continues(c, h)",
			to:   "return c.required[h.Position()]",
			test: volumelog("TestUpdateDeletesNoKeyThatHoldsData"),
		},
		{
			name: "M3: the log is extended to a collected snapshot",
			file: dir + "mirror_bridge.go",
			from: "return !kept[s.Position]",
			to:   "return false",
			test: modelled("TestDisasters$"),
		},
		{
			name: "M8: an announced manifest is ignored",
			file: dir + "mirror_bridge.go",
			from: "for u.w.newest.Before(at) &&",
			to:   "for false &&",
			test: volumelog("TestManifestArrivesDuringTheNextUpdate"),
		},
		{
			name: "mirror: a late mark counts",
			file: dir + "mirror_marks.go",
			from: "if !void {",
			to:   "if !void || byPair {",
			test: mirror("TestLateMarkOfAFinishedCopyIsVoid"),
		},
	}...)
}
