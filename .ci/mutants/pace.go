package main

func init() {
	cluster := func(run string) test { return test{pkg: "./cluster", run: run} }
	mutants = append(mutants, []mutant{
		{
			name: "pace: a lease is shortened only after the answer",
			file: "cluster/lease.go",
			from: "m.shortenTo(l)",
			to:   "defer m.shortenTo(l)",
			test: cluster("TestUnansweredRenewalLeavesOneOwner"),
		},
		{
			name: "pace: volumes trust their copy of a lease",
			file: "cluster/replicator/round.go",
			from: "current != w.lease &&",
			to:   "false &&",
			test: test{pkg: "./cluster/replicator", run: "TestShortenedLeaseEndsServiceAtOnce"},
		},
		{
			name: "pace: the leader ignores its promise",
			file: "cluster/steward.go",
			from: "promised(node), ",
			to:   "promised(node).Add(-time.Hour), ",
			test: cluster("TestExtension"),
		},
		{
			name: "pace: an expired lease is extended",
			file: "cluster/extend.go",
			from: "!m.Lease().Holds(time.Now())",
			to:   "false",
			test: cluster("TestExtension"),
		},
	}...)
}
