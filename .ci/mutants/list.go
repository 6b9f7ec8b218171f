package main

// The tests that must notice. Where chance decides, they run as many seeds as it takes.
var (
	powerCut    = journal("TestPowerCut")
	engineCrash = test{pkg: "./cache", run: "TestCrash$", env: []string{"ISERGATE_SEEDS=200"}}
	oldMaps     = test{pkg: "./cache", run: "TestCrashOldMaps", env: []string{"ISERGATE_SEEDS=50"}}
	forwarding  = test{pkg: "./gateway/forward", run: "TestBrokenConnections", args: []string{"-test.count=10"}}
	simulation  = test{pkg: "./objectstore/volumelog", run: "TestSimulation$", args: []string{"-sim.seeds", "1000"}}
)

func journal(run string) test   { return test{pkg: "./cache/journal", run: run} }
func engine(run string) test    { return test{pkg: "./cache", run: run} }
func volumelog(run string) test { return test{pkg: "./objectstore/volumelog", run: run} }

// The text that is changed must occur exactly once: whoever changes the code brings the list along.
var mutants = []mutant{
	// Fair shares.
	{
		name: "shares: the journal commits in order of arrival",
		file: "cache/op.go",
		from: "o.v, o.entry.Independent = v, true",
		to:   "o.v = v",
		test: engine("TestSmallWriteDoesNotWaitBehindBulk"),
	},
	{
		name: "shares: large writes take all memory",
		file: "cache/engine.go",
		from: "e.arena.Size()/8*7",
		to:   "e.arena.Size()*8",
		test: engine("TestSmallWriteDoesNotWaitBehindBulk"),
	},
	{
		name: "shares: heavy volumes fill the journal",
		file: "cache/room.go",
		from: "c |= journal.Heavy",
		to:   "",
		test: engine("TestQuietVolumeBesideBacklogs"),
	},
	{
		name: "shares: all volumes upload as one",
		file: "cache/engine.go",
		from: "fair.Flow{Volume: v.id}",
		to:   "fair.Flow{}",
		test: engine("TestQuietVolumeBesideBacklogs"),
	},
	// What a platform driver relies on.
	{
		name: "driver: a detach leaves commands running",
		file: "gateway/internal/admin/hosts/fence.go",
		from: "return v.Unit.AbortCommands(ctx, a.opt.Frontend.Detached(v.ID))",
		to:   "_ = v\n\treturn nil",
		test: test{pkg: "./gateway", run: "TestDetachEndsCommandsInFlight"},
	},
	{
		name: "driver: the owner executes what a stale node forwards",
		file: "gateway/mode.go",
		from: "n.member.GuardForwarded(n.front.AdmitForwarded)",
		to:   "",
		test: test{pkg: "./gateway", run: "TestOwnerRefusesWhatAStaleNodeForwards"},
	},
	{
		name: "driver: a purge ignores an undelete",
		file: "gateway/internal/volume/trash.go",
		from: " || entry.Trash != seen",
		to:   "",
		test: test{pkg: "./gateway/internal/volume", run: "TestUndeleteAtTheLastMoment"},
	},
	{
		name: "driver: a UUID escapes the scope",
		file: "gateway/api/confine.go",
		from: "if !found || !c.Includes(v.GivenName()) {",
		to:   "if !found {",
		test: test{pkg: "./gateway", run: "TestScopedTokenOnEveryRoute/standalone"},
	},
	{
		name: "driver: a reply names what is outside the scope",
		file: "gateway/api/confine.go",
		from: "return c.redact(result), redactError(err, v.Name)",
		to:   "return result, redactError(err, v.Name)",
		test: test{pkg: "./gateway", run: "TestScopedTokenOnEveryRoute/standalone"},
	},

	// A schedule deletes only what has expired.
	{
		name: "a schedule prunes manual snapshots",
		file: "gateway/internal/snapshot/prune.go",
		from: "return s.Schedule == schedule",
		to:   "return strings.HasPrefix(s.Name, schedule)",
		test: test{pkg: "./gateway/internal/snapshot", run: "TestSkippedHourAndDowntime"},
	},
	{
		name: "a leftover displaces a complete group",
		file: "gateway/internal/snapshot/prune.go",
		from: " && !kept[s.Name]",
		to:   "",
		test: test{pkg: "./gateway/internal/snapshot", run: "TestLeftoverDoesNotDisplaceAGroup"},
	},
	{
		name: "a clock that is behind expires all snapshots",
		file: "internal/retention/retention.go",
		from: "range future {",
		to:   "range future[:0] {",
		test: test{pkg: "./internal/retention", run: "TestDowntimeAndWrongClocksExpireLittle"},
	},

	// An answer stands for its level (P1, P3).
	{
		name: "a batch of the journal is not synced",
		file: "cache/journal/commit.go",
		from: "took, err = j.timed(s.out.SyncData)",
		to:   "took, err = j.timed(func() error { return nil })",
		test: powerCut,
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
		name: "a batch that does not continue the one before it is accepted",
		file: "cache/journal/scan.go",
		from: "if h.number != c.number || h.prevCRC != c.prev {",
		to:   "if false {",
		test: journal("TestOpenRefuses"),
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
		name: "the place of a torn batch that was dropped is not wiped",
		file: "cache/journal/recover.go",
		from: "if s.next < s.blocks {",
		to:   "if s.next < s.blocks && false {",
		test: journal("TestDroppedBatchIsWiped"),
	},
	{
		name: "a record that the bucket has is replayed once more",
		file: "cache/recover.go",
		from: "if LSN(p.LSN) <= at {",
		to:   "if LSN(p.LSN) < at {",
		test: engine("TestReplayContinuesTheHomeMap"),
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
		name: "an idle volume's place is not said again before its last segment goes",
		file: "cache/space.go",
		from: "if err := e.stand(ctx, all, gen); errors.Is(err, ErrClosed) {",
		to:   "if err := error(nil); errors.Is(err, ErrClosed) {",
		test: engine("TestOldHomeMapOfAnIdleVolume"),
	},
	{
		name: "another history with the same LSNs is taken over from the bucket",
		file: "cache/attach.go",
		from: "if rec.Epoch > epoch {",
		to:   "if rec.Epoch > epoch && false {",
		test: engine("TestSetBack"),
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
	{
		name: "a write may exceed the dirty budget",
		file: "cache/budget.go",
		from: "return b.used+n <= b.limit",
		to:   "return b.used < b.limit",
		test: engine("TestDirtyBudget"),
	},

	// What is read is what was written.
	{
		name: "checksums of the journal's payload are ignored",
		file: "cache/journal/read.go",
		from: "if sumOf(b[i*BlockSize:(i+1)*BlockSize]) != sums[i] {",
		to:   "if sumOf(b[i*BlockSize:(i+1)*BlockSize]) != sums[i] && false {",
		test: journal("TestTear"),
	},
	{
		name: "the checksum of a batch's header is ignored",
		file: "cache/journal/format.go",
		from: "if int(n) != len(region)/BlockSize || h.crc != regionCRC(region) {",
		to:   "if int(n) != len(region)/BlockSize {",
		test: journal("TestRot$"),
	},
	{
		name: "checksums of frames in the bucket are ignored",
		file: "objectstore/internal/format/frame.go",
		from: "got != want {",
		to:   "got != want && false {",
		test: volumelog("TestFramesDamage"),
	},
	{
		name: "checksums of the read cache are ignored",
		file: "cache/readcache/media.go",
		from: "good := got == n && sumOf(buf[:n]) == sum",
		to:   "good := got == n && sumOf(buf[:n])|sum == sumOf(buf[:n])|sum",
		test: test{pkg: "./cache/readcache", run: "TestDamagedMedia"},
	},
	{
		name: "the disk tier ignores corruption",
		file: "cache/readcache/disk_read.go",
		from: "p.Found = diff == 0",
		to:   "p.Found = diff>>contentBits == 0",
		test: engineCrash,
	},
	{
		name: "the disk tier serves an abandoned history",
		file: "cache/internal/tier/lineage.go",
		from: "PutUint64(id[:], l.writers[i].Nonce)",
		to:   "PutUint64(id[:], l.writers[i].Nonce&0)",
		test: engine("TestCacheOfAnAbandonedHistoryMisses"),
	},
	{
		name: "a replica caches writes that were never committed",
		file: "cache/tier.go",
		from: "!b.Matches(h, v.home.Keys)",
		to:   "false",
		test: engine("TestDivergentJournalIsNotCached"),
	},
	{
		name: "records of the maps from another version are accepted",
		file: "cache/homemap/meta.go",
		from: "case le.Uint16(rec[4:]) != metaVersion:",
		to:   "case le.Uint16(rec[4:]) != metaVersion && false:",
		test: test{pkg: "./cache/homemap", run: "TestMetaVersion"},
	},
	{
		name: "the version of the maps' records is another, and their layout is not",
		file: "cache/homemap/meta.go",
		from: "metaVersion = 2",
		to:   "metaVersion = 3",
		test: test{pkg: "./cache/homemap", run: "TestMetaVersion"},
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

	// A host delays only itself.
	{
		name: "hosts: a miss keeps its buffers beyond the share",
		file: "cache/read.go",
		from: "err == nil && !b.host.TryTake()",
		to:   "false",
		test: engine("TestSlowHostsDelayOnlyThemselves"),
	},
	{
		name: "hosts: a miss counts against the share",
		file: "cache/read.go",
		from: "r.host.Release()",
		to:   "",
		test: engine("TestMissesDoNotCountAgainstTheHost"),
	},
	{
		name: "hosts: a write that awaits its data holds what ack=memory may run ahead",
		file: "cache/room.go",
		from: "p.Ack == Memory && share == nil",
		to:   "p.Ack == Memory",
		test: engine("TestSlowHostsDelayOnlyThemselves"),
	},
	{
		name: "hosts: a write waits for room with its share",
		file: "cache/room.go",
		from: "if share != nil {",
		to:   "if false {",
		test: engine("TestStalledVolumeLeavesTheHostsShare"),
	},
	{
		name: "hosts: a write that has waited for room exceeds the share",
		file: "cache/room.go",
		from: "if share.TryTake() {",
		to:   "if share.TryTake() || true {",
		test: engine("TestStalledVolumeLeavesTheHostsShare"),
	},
	{
		name: "hosts: each further session adds to the share",
		file: "internal/hostshare/hostshare.go",
		from: "return h.held < limit",
		to:   "return true",
		test: test{pkg: "./internal/hostshare", run: "TestHostsStayWithinTheStatedBound"},
	},
	{
		name: "hosts: the forwarder counts no buffers",
		file: "gateway/forward/forwarder.go",
		from: "(*hostshare.Session)(&m.call.nexus)",
		to:   "nil",
		test: test{pkg: "./gateway/forward", run: "TestDeadHostsLeaveBuffers"},
	},
	{
		name: "hosts: limited LUNs fill the window",
		file: "iser/iscsi/crowding.go",
		from: "s.limited(lun) || ",
		to:   "",
		test: test{pkg: "./iser/iscsi", run: "TestLimitedLUNsShareHalfOfTheWindow"},
	},
	{
		name: "hosts: a fetched write waits for ever for the data of another",
		file: "iser/iscsi/fetched.go",
		from: "f.timer.Reset(fetchedDelay)",
		to:   "",
		test: test{pkg: "./iser/tcp", run: "TestFetchedWritesShareACommit"},
	},

	// Commands that another node forwards.
	{
		name: "forwarding: who has sent a command hears of a lost connection while the owner still executes it",
		file: "gateway/forward/forwarder.go",
		from: "v.Passed(passed, epoch)",
		to:   "cancel()",
		test: test{pkg: "./gateway/forward", run: "TestAbortWaitsForTheOwner/cut"},
	},
	{
		name: "forwarding: an owner is ready before the commands of the connection before have ended",
		file: "gateway/forward/owner.go",
		from: "<-before.done",
		to:   "_ = before.done",
		test: forwarding,
	},
	{
		name: "forwarding: what the owner said last is lost with the connection",
		file: "gateway/forward/forwarder.go",
		from: "case e = <-c.events: // it came just before",
		to:   "case e = <-c.events:\n\t\t\t\tif e.kind != result {\n\t\t\t\t\tcontinue\n\t\t\t\t}",
		test: test{pkg: "./gateway/forward", run: "TestDataThatArrivedBeforeACut"},
	},
	{
		name: "forwarding: a write is executed in another epoch than it was sent for",
		file: "cache/room.go",
		from: "ok && epoch != v.officeEpoch.Load()",
		to:   "ok && epoch == 0",
		test: engine("TestWriteOfAnEpoch"),
	},

	// The standby site.
	{
		name: "a follower continues in a history with another writer",
		file: "cache/standby.go",
		from: "l.Require(own.At(at.LSN)); err != nil {",
		to:   "l.Require(own.At(at.LSN)); err != nil && l.Has(own.At(0)) {",
		test: engine("TestFollowerNeverMixesHistories"),
	},
	{
		name: "a former site's dirty writes do not count as diverged",
		file: "cache/diverged.go",
		from: "Comparison{fork.Restored, last.LSN > fork.LSN}",
		to:   "Comparison{fork.Restored, false}",
		test: engine("TestCompareWithAnotherSite"),
	},

	// Limits, and what operators are told.
	{
		name: "objects on their way take more memory than they may",
		file: "cache/engine.go",
		from: "o.ArenaBytes/2/o.MaxObjectBytes",
		to:   "o.ArenaBytes/o.MaxObjectBytes",
		test: engine("TestObjectMemory"),
	},
	{
		name: "a writer that waits for room does not count as slowed",
		file: "cache/budget.go",
		from: "b.ramp > 0 && (b.head != nil || float64(b.used) >= rampStart*float64(b.limit))",
		to:   "b.ramp > 0 && float64(b.used) >= rampStart*float64(b.limit)",
		test: engine("TestSlowedByALargeWrite"),
	},
	{
		name: "a full budget that was announced once is never announced again",
		file: "cache/forecast.go",
		from: "f.told, f.eased = told-1, now",
		to:   "f.told, f.eased = told, now",
		test: engine("TestBudgetFillsIsToldAgain"),
	},
	{
		name: "a UUID goes before the name of a volume",
		file: "gateway/internal/rules/volumes.go",
		from: "entry := s.Volume(name)\n\tif entry == nil {\n\t\tif id, err := uuid.Parse(name); err == nil {\n\t\t\tentry = s.VolumeByID(id)\n\t\t}\n\t}",
		to:   "id, err := uuid.Parse(name)\n\tentry := s.VolumeByID(id)\n\tif err != nil || entry == nil {\n\t\tentry = s.Volume(name)\n\t}",
		test: test{pkg: "./gateway/internal/rules", run: "TestNameThatIsAUUID"},
	},
	{
		name: "replacement: two interrupted attempts make the name ambiguous",
		file: "cluster/replace.go",
		from: "if latest(n) != latest(old) {",
		to:   "if latest(n) != latest(old) || len(found) > 2 {",
		test: test{pkg: "./gateway", run: "TestReplacementCanBeInterruptedRepeatedly"},
	},
}
