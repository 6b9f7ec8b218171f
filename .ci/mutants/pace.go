package main

func init() {
	cluster := func(run string) test { return test{pkg: "./cluster", run: run} }
	mutants = append(mutants, []mutant{
		{
			name: "pace: a renewal ends before the lease that the node holds",
			file: "cluster/lease.go",
			from: "max(length, m.Lease().remaining(now))",
			to:   "length",
			test: cluster("TestShorterRenewalCoversTheLease"),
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
