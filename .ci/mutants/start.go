package main

// These changes let a start from an earlier disk mix two histories, or lose writes without a report.
func init() {
	const start = "cache/start.go"
	mutants = append(mutants, []mutant{
		{
			name: "sites: a start compares histories by their numbers",
			file: start,
			from: "if foreign {",
			to:   "if foreign && false {",
			test: simulatedByDefault,
		},
		{
			name: "sites: a start serves before it has asked the bucket",
			file: start,
			from: "silentBucketWait = 3 * time.Second",
			to:   "silentBucketWait = 0 * time.Second",
			test: simulatedByDefault,
		},
		{
			name: "start: two nodes that were set back outvote the third",
			file: "cluster/replication/verify.go",
			from: "case !usable || awaited:",
			to:   "case !usable || awaited && matched < majority(len(n.cfg.Replicas)):",
			test: scenario("outvoted"),
		},
		{
			name: "start: a replica cuts records silently after an unverified start",
			file: "gateway/internal/member/unverified.go",
			from: "if start.Lacks(cut.Committed) {",
			to:   "if start.Lacks(cut.Committed) && false {",
			test: test{pkg: "./gateway/internal/scenario/cluster", run: "TestUnverifiedStartReportsALoss"},
		},
		{
			name: "start: a cut of uncommitted records opens writes_lost",
			file: "gateway/internal/member/unverified.go",
			from: "if start.Lacks(cut.Committed) {",
			to:   "if start.Lacks(cut.Tail) {",
			test: test{pkg: "./gateway/internal/scenario/cluster", run: "TestStaggeredStopRaisesNoAlarm"},
		},
	}...)
}
