package main

func init() {
	gateway := func(run string) test { return test{pkg: "./gateway", run: run} }
	mutants = append(mutants, []mutant{
		{
			name: "verdict: a volume moves to a peer that has not passed the check",
			file: "cluster/verdict.go",
			from: "lacking = c.Replicas",
			to:   "",
			test: test{pkg: "./cluster", run: "TestFaultsMoveVolumesOnlyToBetterNodes"},
		},
		{
			name: "verdict: a peer counts as better at its first success",
			file: "cluster/faults.go",
			from: "time.Since(passing[peer]) >= contrast",
			to:   "true",
			also: []edit{{"cluster/faults.go", "err == nil && f.failed[n].IsZero()", "err == nil"}},
			test: gateway("TestSharedBucketFaultsMoveNothing"),
		},
		{
			name: "verdict: silent connections are kept",
			file: "cluster/linkprobe.go",
			from: "l.m.endpoint.Drop(l.peer, redialed)",
			to:   "_ = redialed",
			test: gateway("TestSilentPeerConnectionsAreReplaced"),
		},
		{
			name: "verdict: a read waits for the bucket at the former owner",
			file: "cache/read.go",
			from: "p.Term = ownership{v}",
			to:   "",
			also: []edit{{"cache/read.go", "return r.v.whileServed(ctx)", "return ctx, nil"}},
			test: gateway("TestUncachedReadFollowsTheHandover"),
		},
	}...)
}
