package main

// The tests that must notice. Where chance decides, they run as many seeds as it takes.
var (
	powerCut    = journal("TestPowerCut")
	engineCrash = test{pkg: "./cache", run: "TestCrash$", env: []string{"ISERGATE_SEEDS=200"}}
	oldMaps     = test{pkg: "./cache", run: "TestCrashOldMaps", env: []string{"ISERGATE_SEEDS=50"}}
	forwarding  = test{pkg: "./gateway/forward", run: "TestBrokenConnections", args: []string{"-test.count=10"}}
	simulation  = test{pkg: "./objectstore/volumelog", run: "TestSimulation$", args: []string{"-sim.seeds", "1000"}}

	stalledCommit = test{pkg: "./gateway/internal/scenario/cluster", run: "TestStalledSolitaryCommitStopsNothingElse"}
	shortLapse    = test{pkg: "./gateway/internal/scenario/cluster", run: "TestShortLapseDropsNoSession"}
)

func journal(run string) test   { return test{pkg: "./cache/journal", run: run} }
func engine(run string) test    { return test{pkg: "./cache", run: run} }
func datamover(run string) test { return test{pkg: "./iser", run: run} }
func volumelog(run string) test { return test{pkg: "./objectstore/volumelog", run: run} }

// staleBlock lends hot blocks whatever their version, and removes further guards of an event.
func staleBlock(event string, t test, also ...edit) mutant {
	return mutant{
		name: "a hot block outlasts " + event, file: "cache/readcache/blocks.go",
		from: " && e.version == version", to: "", also: also, test: t,
	}
}

// oneSpace gives the hot blocks of all volumes the same keys.
var oneSpace = edit{"cache/readcache/blocks.go", "x.spaces.Add(1)%", "x.spaces.Load()%"}

// mutants lists the planted bugs. Each proves a campaign, a model or a guard of persistence. For an
// ordinary test, it is enough to see it fail once. The text to change must occur exactly once.
var mutants = []mutant{

	// An answer stands for its level (P1, P3).
	{
		name: "a batch of the journal is not synced",
		file: "cache/journal/write.go",
		from: "took, err = j.timed(s.out.SyncData)",
		to:   "took, err = j.timed(func() error { return nil })",
		test: powerCut,
	},
	{
		name: "a batch on a fast disk is not synced",
		file: "cache/journal/write.go",
		from: "if j.skipsThread(bytes) {",
		to:   "if j.skipsThread(bytes) {\n\t\t\treturn writeAll(s, iov, block, bytes)\n\t\t}\n\t\tif false {",
		test: journal("TestFailedSyncOnAFastDiskIsFinal"),
	},
	{
		name: "the journal's disk thread does not sync",
		file: "cache/internal/diskthread/task_linux.go",
		from: "unix.SYS_FDATASYNC",
		to:   "unix.SYS_GETPID",
		test: journal("TestFailedSyncOnThreadIsFinal"),
	},
	{
		name: "a short write of the journal's disk thread counts as synced",
		file: "cache/internal/diskthread/thread_linux.go",
		from: "case r.written != uintptr(bytes):",
		to:   "case false:",
		test: journal("TestShortWriteOnThreadIsRepeated"),
	},
	{
		name: "a write is acknowledged before the journal has it",
		file: "cache/write.go",
		from: "if fromMemory && o.due == Memory {",
		to:   "if o.waiter == committer || fromMemory && o.due == Memory {",
		test: engine("TestJournalStalls|TestSyncFailureIsFinal"),
	},
	{
		name: "a FUA write at ack=memory is acknowledged from memory",
		file: "cache/write.go",
		from: "if fromMemory && o.due == Memory {",
		to:   "if fromMemory && (o.due == Memory || o.waiter != callback) {", // a batch would never be answered
		test: engineCrash,
	},
	{
		name: "a batch is answered before its sync",
		file: "cache/write.go",
		from: "_, err = o.submit(l.record(), due, callback)",
		to:   "if _, err = o.submit(l.record(), due, nobody); err == nil {\n\t\tready(true)\n\t}",
		also: []edit{{"cache/write.go", "if o.waiter != callback {", "if o.batch.ready == nil {"}},
		test: engineCrash,
	},
	{
		name: "a batch is answered before its quorum",
		file: "cache/batch.go",
		from: "return b.lsn <= lsn",
		to:   "return b.lsn <= lsn+1",
		test: test{pkg: "./cache", run: "TestBatchSharesASync"},
	},
	{
		name: "FUA is taken for a plain write",
		file: "cache/write.go",
		from: "if fua {\n\t\treturn p.Flush",
		to:   "if fua {\n\t\treturn p.Ack",
		test: engine("TestFUAReachesTheFlushLevel"),
	},
	{
		name: "a write is acknowledged at a level that only the one before it has reached",
		file: "cache/volume.go",
		from: "if m == nil || m.get().LSN >= lsn &&",
		to:   "if m == nil || m.get().LSN+1 >= lsn &&",
		test: engineCrash,
	},
	{
		name: "the watermark of local counts what is in memory",
		file: "cache/write.go",
		from: "v.acked.advance(lsn, time.Now()) // what is readable counts as acknowledged",
		to:   "v.acked.advance(lsn, time.Now())\n\t\tv.local.advance(lsn, time.Now())",
		test: engine("TestMemoryLevel|TestLeavingMemory|TestMemoryWriteOverAFailingJournal"),
	},
	{
		name: "the watermark of object counts objects that are not there yet",
		file: "cache/destage.go",
		from: "_, _, waiting := h.v.budget.usage()",
		to:   "h.v.object.advance(h.v.local.get().LSN, time.Now())\n\t_, _, waiting := h.v.budget.usage()",
		test: engineCrash,
	},
	{
		name: "an error of a sync is not final",
		file: "cache/journal/commit.go",
		from: "if err := j.commit(active, header); err != nil {\n\t\tj.fail(err)",
		to:   "if err := j.commit(active, header); err != nil {\n\t\t_ = err",
		test: journal("TestFaultAtEveryOperation"),
	},
	{
		name: "a degraded acknowledgement is not announced",
		file: "cache/volume.go",
		from: "v.contractUnmet(level, lsn, true)\n\t\t\treturn nil",
		to:   "return nil",
		test: engine("TestOnUnmet|TestDegradedFlushIsLocal"),
	},

	// What a crash leaves is a prefix that holds everything acknowledged (P1, P2).
	{
		name: "a torn batch at the end of the journal is accepted",
		file: "cache/journal/recover.go",
		from: "case whole:\n",
		to:   "case whole || !begun:\n",
		test: powerCut,
	},
	{
		name: "a start does not sync what it replays",
		file: "cache/journal/recover.go",
		from: "if err := s.out.SyncData(); err != nil {",
		to:   "if err := error(nil); err != nil {",
		test: powerCut,
	},
	{
		name: "a start does not write the last batch again, whose sync may have failed",
		file: "cache/journal/recover.go",
		from: "case whole:\n\t\treturn *c, before.next, nil",
		to:   "case whole:\n\t\treturn *c, 0, nil",
		test: journal("TestFailedSyncLies"),
	},
	{
		name: "two destages are swapped: an object that is there counts before the one that it follows",
		file: "cache/internal/destage/upload.go",
		from: "for len(d.flights) > 0 && d.flights[0].done {",
		to: "if len(d.flights) > 1 && !d.flights[0].done && d.flights[1].done {\n\t\td.flights[0], d.flights[1] = d.flights[1], d.flights[0]\n\t}\n" +
			"\tfor len(d.flights) > 0 && d.flights[0].done {",
		test: engineCrash,
	},
	{
		name: "an older write that comes to a map later replaces a newer one",
		file: "cache/extent/map.go",
		from: "insert(&part, part.LSN, &m.arena)",
		to:   "insert(&part, ^uint64(0), &m.arena)",
		test: test{pkg: "./cache/extent", run: "TestMapModel"},
	},
	{
		name: "an object takes newer writes out of the dirty map",
		file: "cache/home.go",
		from: "v.dirty.RemoveUpTo(p.Offset/sectorBytes, p.Length/sectorBytes, uint64(lsn))",
		to:   "v.dirty.RemoveUpTo(p.Offset/sectorBytes, p.Length/sectorBytes, ^uint64(0))",
		test: engineCrash,
	},
	{
		name: "the checkpoint of a home map claims one write too many",
		file: "cache/home.go",
		from: "meta.Incarnation, meta.Followed = v.e.journal.Incarnation(), v.followed",
		to:   "meta.Incarnation, meta.Followed = v.e.journal.Incarnation(), v.followed\n\tmeta.LSN = min(meta.LSN+1, uint64(v.local.get().LSN))",
		test: engineCrash,
	},
	{
		name: "a segment is released before its home maps are saved",
		file: "cache/space.go",
		from: "covered, err := e.saveMaps(ctx, all, gen)",
		to:   "covered, err := true, error(nil)",
		test: engine("TestRelease"),
	},
	{
		name: "a segment is released before the bucket has it",
		file: "cache/holders.go",
		from: "lsn, any := v.segs.upTo(gen)\n\t\tif !any {",
		to:   "lsn, any := v.segs.upTo(gen)\n\t\tif any || !any {",
		test: engine("TestRelease"),
	},
	{
		name: "a home map that is older than the journal is accepted",
		file: "cache/recover.go",
		from: "if known && r.behind(LSN(meta.LSN)) {",
		to:   "if known && r.behind(LSN(meta.LSN)) && false {",
		test: oldMaps,
	},
	{
		name: "a loss does not raise the generation",
		file: "cache/recover.go",
		from: "if lost != \"\" {\n\t\tv.generation++\n\t}",
		to:   "",
		test: engine("TestJournalLost|TestMemoryLevel"),
	},
	{
		name: "the first flush after a loss succeeds",
		file: "cache/volume.go",
		from: "if v.lost.CompareAndSwap(true, false) {",
		to:   "if v.lost.CompareAndSwap(true, false) && false {",
		test: engine("TestLossIsReportedAfterARestart|TestJournalLost"),
	},

	// What is read is what was written.
	{
		name: "a returning node takes a successor's writes for its former owner's",
		file: "cache/internal/tier/rejoin.go",
		from: "return extend(own, terms[1:])",
		to:   "return own",
		test: engine("TestReturnToAnotherHistory"),
	},
	{
		name: "the disk tier ignores corruption",
		file: "cache/readcache/disk_read.go",
		from: "p.Found = diff == 0",
		to:   "p.Found = diff>>contentBits == 0",
		test: engineCrash,
	},

	// Hot blocks are current, and stay while they are lent (T14, RC13 to RC15).
	staleBlock("a write", engineCrash),
	staleBlock("a discard", engine("TestHotDataIsNeverStale/discard"),
		edit{"cache/read.go", "if len(b.dirty) > 0 || len(b.plan) == 0", "if len(b.plan) == 0"},
		edit{"cache/read.go", "if x := &b.plan[i]; x.Kind != extent.Zero {\n\t\t\tb.zeros", "if x := &b.plan[i]; true {\n\t\t\tb.zeros"}),
	staleBlock("a revert", engine("TestHotDataIsNeverStale/revert")),
	staleBlock("a failover", test{pkg: "./gateway/internal/scenario/cluster", run: "TestHotDataIsNotServedAfterAFailover"}),
	staleBlock("a restore", engine("TestHotDataIsNeverStale/restore"), oneSpace),
	staleBlock("the reuse of a name", engine("TestHotDataIsNeverStale/reuse"), oneSpace),
	{
		name: "a hot block is replaced while it is lent",
		file: "cache/readcache/blocks.go",
		from: "return e.pins.CompareAndSwap(0, claimed)",
		to:   "n := e.pins.Load(); return n >= 0 && e.pins.CompareAndSwap(n, n+claimed)",
		test: engineCrash,
	},
	{
		name: "dead hosts may hold all hot blocks",
		file: "cache/readcache/loan.go",
		from: "return l.begin(c, bytes, limit)",
		to:   "return l.begin(c, bytes, limit*100)",
		test: engine("TestDeadHostsCannotHoldTheHotBlocks"),
	},
	{
		name: "unverified data becomes a hot block",
		file: "cache/internal/tier/memory.go",
		from: "if !p.Found {",
		to:   "if false {",
		test: engine("TestOnlyVerifiedDataBecomesHot"),
	},

	// The front end releases a read's memory only when the adapter has let go of it (E1).
	{
		name: "a loan is released before its completion",
		file: "iser/adapter.go",
		from: "func (c *Conn) reapLoans() {",
		to:   "func (c *Conn) reapLoans() {\n\tc.mu.Lock()\n\tc.returnLoansLocked(c.q.posted)\n\tc.mu.Unlock()",
		test: datamover("TestLoanOutlastsTheAdapter"),
	},
	{
		name: "a timeout releases loans before the queue pair is closed",
		file: "iser/adapter.go",
		from: "c.failLocked(errBacklog)",
		to:   "c.returnLoansLocked(c.q.posted)\n\t\tc.failLocked(errBacklog)",
		test: datamover("TestLoanOutlastsTheAdapterAtATimeout"),
	},
	{
		name: "a logout releases loans before the queue pair is closed",
		file: "iser/conn.go",
		from: "c.drain()\n",
		to:   "c.drain()\n\t\tc.mu.Lock()\n\t\tc.returnLoansLocked(c.q.posted)\n\t\tc.mu.Unlock()\n",
		also: []edit{{"iser/complete.go", "c.await(&q.drained)", ""}},
		test: datamover("TestLoanOutlastsTheAdapter$/logout"),
	},
	{
		name: "a lost connection releases loans before its queue pair is closed",
		file: "iser/conn.go",
		from: "func (c *Conn) teardown() {",
		to:   "func (c *Conn) teardown() {\n\tc.mu.Lock()\n\tc.returnLoansLocked(c.q.posted)\n\tc.mu.Unlock()",
		test: datamover("TestLoanOutlastsTheAdapter$/connection_loss"),
	},
	{
		name: "an abort releases the memory of a read that is being sent",
		file: "iser/transfer.go",
		from: "done = c.writeFrom(tr, &in, left, remote)",
		to:   "sent := make(chan int64, 1)\n\t\t\tgo func() { sent <- c.writeFrom(tr, &in, left, remote) }()\n\t\t\tselect {\n\t\t\tcase done = <-sent:\n\t\t\tcase <-ctx.Done():\n\t\t\t\treturn iscsi.ErrAborted\n\t\t\t}",
		test: datamover("TestLoanOutlastsTheAdapter$/abort"),
	},

	// A stalled disk stops only the commands that need it.
	{
		name: "a commit on a fast disk keeps its processor while the disk stalls",
		file: "cache/vfs/os_linux.go",
		from: "n, _, errno := unix.Syscall6(call,",
		to:   "n, _, errno := unix.RawSyscall6(call,",
		test: journal("TestFastDiskThatStallsStopsOnlyCommits/ext4"),
	},
	{
		name: "a receiver that waits for a stalled commit is not relieved",
		file: "iser/iscsi/turn.go",
		from: "u.timer.Reset(watchTimeout)",
		to:   "",
		test: stalledCommit,
	},
	{
		name: "a stalled commit ends the node's lease",
		file: "cluster/extend.go",
		from: "journal := m.opt.Stalled()",
		to:   "journal := time.Duration(0)",
		test: stalledCommit,
	},
	{
		name: "a stalled commit holds the lock that other commands need",
		file: "cache/journal/write.go",
		from: "if j.skipsThread(bytes) {",
		to:   "if j.mu.Lock(); true {\n\t\t\tdefer j.mu.Unlock()",
		test: stalledCommit,
	},

	// No command is answered without a lease (M6).
	{
		name: "a write that has waited for the journal is answered without a lease",
		file: "cache/write.go",
		from: "if !isNote && v.current() != nil {",
		to:   "if false {",
		test: shortLapse,
	},
	{
		name: "a write that has waited for the journal is answered in a later epoch",
		file: "cache/write.go",
		from: "if v.replicated && term != v.offices.Load() {",
		to:   "if term == 0 && false {",
		test: engine("TestWriteThatOutlastsItsLeaseIsInDoubt"),
	},
	{
		name: "a read from memory is answered without a lease",
		file: "cache/read.go",
		from: "err = v.rep.Current()",
		to:   "",
		test: engine("TestNoAnswerWithoutALease"),
	},
	{
		name: "a flush is answered without a lease",
		file: "cache/volume.go",
		from: "return v.current()",
		to:   "return nil",
		test: engine("TestNoAnswerWithoutALease"),
	},
	{
		name: "an owner executes local and forwarded commands during a lapse",
		file: "cluster/replicator/volume.go",
		from: " && v.r.leaseOf(w, now).Holds(now)",
		to:   "",
		test: shortLapse,
	},

	// Nothing of an older owner reaches the bucket (P4).
	{
		name: "the fence of an older epoch is not put",
		file: "objectstore/volumelog/attach.go",
		from: "if err := putOnce(ctx, w.b, LogKey(w.id, h.Position()), body); err != nil {\n\t\treturn fmt.Errorf(\"volumelog: put fence",
		to:   "if _ = body; err != nil {\n\t\treturn fmt.Errorf(\"volumelog: put fence",
		test: simulation,
	},
	{
		name: "an epoch is served before its fence is in the journal",
		file: "cache/recover.go",
		from: "if err == nil {\n\t\terr = o.fenced(ctx)\n\t}",
		to:   "_ = o",
		test: engine("TestEpochWaitsForItsFence"),
	},
	{
		name: "412 is taken for success without reading back",
		file: "objectstore/internal/request/put.go",
		from: "if err == nil {\n\t\t\treturn nil",
		to:   "if err == nil || errors.Is(err, objectstore.ErrExists) {\n\t\t\treturn nil",
		test: simulation,
	},
	{
		name: "another's fence passes for the object that a node has stored",
		file: "objectstore/volumelog/walk.go",
		from: "(err == nil && (h.LastLSN != lsn || h.Kind == KindFence))",
		to:   "(err == nil && h.LastLSN != lsn)",
		test: volumelog("TestFenceInTheOwnPlace"),
	},
	{
		name: "a checkpoint in the bucket may be ahead of the objects",
		file: "objectstore/volumelog/writer.go",
		from: "case c.LSN > w.lsn || (c.Position.Seq == w.next && c.LSN != w.lsn):",
		to:   "case false:",
		test: volumelog("TestCheckpointRefusesWhatIsAhead"),
	},
	{
		name: "a bucket in a directory does not sync what it is given",
		file: "objectstore/dir.go",
		from: "if err := d.sync(f.File); err != nil {\n\t\treturn d.putError(key, err)",
		to:   "if err := error(nil); err != nil {\n\t\treturn d.putError(key, err)",
		test: test{pkg: "./objectstore", run: "TestDirSyncs"},
	},

	// A restart or a failover loses nothing, and reports no loss that did not happen.
	{
		name: "an owner without a lease takes its successor's epoch for a set-back",
		file: "cache/start.go",
		from: "v.replicator().Current() != nil; {",
		to:   "false; {",
		test: engine("TestOnlyALeaseProvesASetBack"),
	},
	{
		name: "a restarted node gives up a volume that may have degraded",
		file: "cluster/restart.go",
		from: "p.Ack < cache.Quorum || p.OnUnmet == cache.Degrade {",
		to:   "p.Ack < cache.Quorum {",
		test: test{pkg: "./cluster", run: "TestRestartKeepsLeaseBelowQuorum"},
	},

	// Commands that another node forwards.
	{
		name: "forwarding: an owner is ready before the commands of the connection before have ended",
		file: "gateway/forward/owner.go",
		from: "<-before.done",
		to:   "_ = before.done",
		test: forwarding,
	},
	{
		name: "forwarding: a write is executed in another epoch than it was sent for",
		file: "cache/room.go",
		from: "ok && epoch != v.officeEpoch.Load()",
		to:   "ok && epoch == 0",
		test: engine("TestWriteOfAnEpoch"),
	},
}
