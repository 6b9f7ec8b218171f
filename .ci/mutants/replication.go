package main

// replicated is the simulation of the nodes of one volume. The seeds are a few times as many as it takes.
func replicated(seeds string) test {
	return test{pkg: "./cluster/replication", run: "TestSimulation$", env: []string{"ISERGATE_SEEDS=" + seeds}}
}

// scenario is a file that says what the nodes do.
func scenario(name string) test {
	return test{pkg: "./cluster/replication", run: "TestScenarios/" + name + "$"}
}

func init() {
	const dir = "cluster/replication/"
	mutants = append(mutants, []mutant{
		// The bugs that are planted in the model, too.
		{
			name: "replication: a majority commits, and any node in sync takes over",
			file: dir + "owner.go",
			from: "func (n *Node) held(set []Member) LSN {\n",
			to: "func (n *Node) held(set []Member) LSN {\n\tall := n.heldByAll(set)\n\tfor i := range set {\n\t\tif len(set) > majority(len(n.cfg.Replicas)) {\n" +
				"\t\t\tall = max(all, n.heldByAll(slices.Delete(slices.Clone(set), i, i+1)))\n\t\t}\n\t}\n\treturn all\n}\n\nfunc (n *Node) heldByAll(set []Member) LSN {\n",
			test: replicated("100"),
		},
		{
			name: "replication: a change of the in-sync set is in force before it is agreed on",
			file: dir + "owner.go",
			from: "min(n.held(n.cfg.InSync), n.held(o.change.set))",
			to:   "func() LSN {\n\t\tif o.change.set != nil {\n\t\t\treturn n.held(o.change.set)\n\t\t}\n\t\treturn n.held(n.cfg.InSync)\n\t}()",
			test: replicated("100"),
		},
		{
			name: "replication: a replica cuts its log by the watermark",
			file: dir + "replica.go",
			from: "switch at := log.common(owner); {",
			to:   "switch at := min(log.common(owner), max(n.committed, owner.Base)); {",
			test: replicated("100"),
		},
		{
			name: "replication: a promise is not persisted",
			file: dir + "ready.go",
			from: "s.Incarnation, s.Promised = p.Incarnation, p.Promised",
			to:   "s.Incarnation = p.Incarnation",
			test: replicated("100"),
		},
		{
			name: "replication: a joiner is admitted before it has caught up",
			file: dir + "insync.go",
			from: "if p.acked < max(o.fence, o.news.commit) {",
			to:   "if false {",
			test: replicated("200"),
		},
		{
			name: "replication: what a node acknowledged counts after it has lost its disk",
			file: dir + "owner.go",
			from: "true, m.Incarnation, m.LSN, m.LSN, news{}",
			to:   "true, m.Incarnation, max(p.acked, m.LSN), m.LSN, news{}",
			test: replicated("2000"),
		},
		{
			name: "replication: the in-sync set shrinks below a majority",
			file: dir + "config.go",
			from: "return n/2 + 1",
			to:   "return 1",
			test: replicated("1000"),
		},
		{
			name: "replication: a replica acknowledges before the sync",
			file: dir + "replica.go",
			from: "Conn: r.hello.Conn, LSN: n.synced}",
			to:   "Conn: r.hello.Conn, LSN: n.state.Log.End()}",
			test: replicated("100"),
		},
		{
			name: "replication: reads are answered without a lease",
			file: dir + "node.go",
			from: "if r.Serving && n.now < n.lease {",
			to:   "if n.lease = n.now + time.Second; r.Serving {",
			test: replicated("100"),
		},
		{
			name: "replication: the cluster makes another node the owner before the lease has run out",
			file: dir + "register_test.go",
			from: "g.clock() > g.leases[id.sim()]+simLease*9/8",
			to:   "g.clock() > g.leases[id.sim()]+simLease/4",
			test: replicated("3000"),
		},
		{
			name: "replication: whoever goes by the name of an in-sync node takes over",
			file: dir + "config.go",
			from: "return slices.Contains(c.InSync, Member{n, inc})",
			to:   "return slices.ContainsFunc(c.InSync, func(m Member) bool { return m.Node == n })",
			test: replicated("100"),
		},
		{
			name: "replication: a new owner starts on another journal than that with which it was chosen",
			file: dir + "node.go",
			from: "c.Owner == n.id && c.mayOwn(n.id, n.state.Incarnation) &&",
			to:   "c.Owner == n.id &&",
			test: replicated("100"),
		},
		{
			name: "replication: a change of the configuration is applied to any version",
			file: dir + "register_test.go",
			from: "if p.Version != c.Version || p.by",
			to:   "if p.by",
			test: replicated("100"),
		},
		{
			name: "replication: a proposal of unknown outcome is taken for failed",
			file: dir + "insync.go",
			from: "AskAgain:\n\t\treturn\n\t}",
			to:   "AskAgain:\n\t\treturn\n\tdefault:\n\t\t*c = change{}\n\t\treturn\n\t}",
			test: replicated("100"),
		},
		{
			name: "replication: an owner that restarts resumes its epoch",
			file: dir + "node.go",
			from: "if c.Epoch > n.promised() {",
			to:   "if c.Epoch > n.promised() || c.Epoch == n.state.Promised && n.owner == nil {",
			test: replicated("100"),
		},
		{
			name: "replication: a new owner serves before its fence record is committed",
			file: dir + "owner.go",
			from: "return o.news.commit >= o.fence",
			to:   "return true",
			test: replicated("100"),
		},
		{
			name: "replication: an owner that hands the volume over goes on until the other has it",
			file: dir + "node.go",
			from: "\tn.depose()\n\tn.heir, n.until = to, n.now+n.opt.AskAgain\n\tn.claim()",
			to:   "\tn.out.Change = &Change{Version: n.cfg.Version, Owner: to}",
			test: replicated("4000"),
		},
		{
			name: "replication: a lineage ends where the owner's log ended when it was asked",
			file: dir + "log.go",
			from: "return Lineage{l.base, slices.Clone(l.spans)}",
			to:   "return Lineage{l.base, append(slices.Clone(l.spans), Span{^Epoch(0), l.End() + 1})}",
			test: replicated("100"),
		},
		{
			name: "replication: a node that starts from an earlier disk trusts it",
			file: dir + "verify.go",
			from: "Restarted() { n.verify.pending = true }",
			to:   "Restarted() {}",
			test: replicated("200"),
		},
		{
			name: "replication: a restarted replica is verified before it has caught up",
			file: dir + "replica.go",
			from: " && log.End() >= max(m.Commit, n.Fence())",
			to:   "",
			test: replicated("2000"),
		},

		// And others.
		{
			name: "replication: a restarted owner compares logs by their length",
			file: dir + "verify.go",
			from: "m.LastEpoch > epoch || m.LastEpoch == epoch && m.LSN > lsn",
			to:   "epoch >= 0 && m.LSN > lsn",
			test: replicated("8000"),
		},
		{
			name: "replicator: a replica that was read from disk is not verified",
			file: "cluster/replicator/replicator.go",
			from: "v.node.Restarted()",
			to:   "",
			test: test{pkg: "./gateway/internal/scenario/cluster", run: "TestStartFromEarlierDisk$"},
		},
		{
			name: "cluster: a node votes with an outdated Raft log",
			file: "cluster/abstain.go",
			from: "!outdatedLog(own, c.applied)",
			to:   "!outdatedLog(own, 0)",
			test: test{pkg: "./gateway/internal/scenario/cluster", run: "TestRevertedNodeDoesNotVote$"},
		},
		{
			name: "replication: a replica answers before its promise is synced",
			file: dir + "replica.go",
			from: "r.agreed && !r.attached && n.durable >= r.mark",
			to:   "r.agreed && !r.attached",
			test: replicated("40000"),
		},
		{
			name: "replication: an owner counts what its own journal has not synced",
			file: dir + "owner.go",
			from: "lsn = n.synced",
			to:   "lsn = n.state.Log.End()",
			test: replicated("100"),
		},
		{
			name: "replication: a proposal that is given up is out of force at once",
			file: dir + "insync.go",
			from: "c.givenUp = true\n",
			to:   "*c = change{}\n\t\treturn\n",
			test: replicated("1000"),
		},
		{
			name: "replication: lower epochs than the one promised are listened to",
			file: dir + "node.go",
			from: "case m.Epoch < n.promised():",
			to:   "case false:",
			test: replicated("100"),
		},
		{
			name: "replication: a log that was loaded does not know its last epoch",
			file: dir + "replica.go",
			from: "newLog(n.load.lsn, epochAt(owner.Spans, n.load.lsn))",
			to:   "newLog(n.load.lsn, 0)",
			test: replicated("100"),
		},
		{
			name: "replication: a node that gives up its log keeps its incarnation",
			file: dir + "replica.go",
			from: "n.state.Incarnation = n.state.Incarnation.next()",
			to:   "",
			test: scenario("loading"),
		},
		{
			name: "replication: records that were lost on the way are not missed",
			file: dir + "replica.go",
			from: " || m.LSN > log.End() {",
			to:   " {",
			test: replicated("100"),
		},
		{
			name: "replicator: a node that gave up what it had of a volume passes for who it was",
			file: "cluster/replicator/volume.go",
			from: "len(c.InSync) == 1 && ",
			to:   "",
			test: test{pkg: "./cluster/replicator", run: "TestFirstNode$"},
		},
		{
			name: "cache: an end record counts after a later epoch has begun",
			file: "cache/replica.go",
			from: "if r.v.endedEpoch != r.v.epoch {",
			to:   "if false {",
			test: test{pkg: "./gateway/internal/scenario/cluster", run: "TestLossAroundOrderlyStopIsReported$"},
		},
	}...)
}
