package main

func init() {
	cluster := func(run string) test { return test{pkg: "./cluster", run: run} }
	gateway := func(run string) test { return test{pkg: "./gateway", run: run} }
	mutants = append(mutants, []mutant{
		{
			name: "pace: timeouts ignore slow disks",
			file: "cluster/pace.go",
			from: "syncs*min(time.Duration(p), maxPace)",
			to:   "0",
			test: gateway("TestColdClusterServesOnSlowDisks"),
		},
		{
			name: "pace: one stalled disk slows the cluster",
			file: "cluster/pace.go",
			from: "min(voters/2, len(reachable)-1)",
			to:   "len(reachable)-1",
			test: cluster("TestOneStalledDiskDoesNotSlowThePace"),
		},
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
		{
			name: "pace: leases lapse when all disks turn slow",
			file: "cluster/extend.go",
			from: "return slow && ",
			to:   "return !slow && ",
			test: gateway("TestClusterTurnsSlowAndBack"),
		},
	}...)
}
