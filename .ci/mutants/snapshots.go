package main

func init() {
	mutants = append(mutants, []mutant{
		{
			name: "snapshots: a read ignores a journaled rollback",
			file: "cache/snapshot.go",
			from: "if lsn == 0 {",
			to:   "if lsn >= 0 {",
			test: engine("TestReadsWaitForJournaledRollback"),
		},
		{
			name: "snapshots: the cache takes replaced data for that of the snapshot",
			file: "cache/internal/tier/lineage.go",
			from: "binary.LittleEndian.PutUint64(id[8:], x.LSN)",
			to:   "",
			test: engine("TestRollbackNeverReturnsReplacedData"),
		},
		{
			name: "snapshots: replaced data counts as cached after a rollback",
			file: "cache/internal/tier/tier.go",
			from: "t.outdate(ctx, c.Offset/work.SectorBytes, c.Length/work.SectorBytes)",
			to:   "",
			test: engine("TestRollbackKeepsTheCache"),
		},
		{
			name: "snapshots: a hold delays no write",
			file: "cache/snapshot_hold.go",
			from: "case <-h.released:",
			to:   "default:",
			test: engine("TestGroupSnapshotKeepsWriteOrder"),
		},
		{
			name: "snapshots: a clone is created before its pin is stored",
			file: "cache/clone.go",
			from: "err := parent.pinFor(ctx, s, v.id); err != nil",
			to:   "err := parent.pinFor(ctx, s, v.id); false",
			test: engine("TestFencedOwnerCannotClone"),
		},
		{
			name: "snapshots: a purged clone releases what its own clones need",
			file: "objectstore/volumelog/pins.go",
			from: "if q.Inherits {",
			to:   "if false {",
			test: engine("TestPurgeFamilyInAnyOrder"),
		},
		{
			name: "snapshots: a flatten releases what older snapshots need",
			file: "objectstore/internal/format/snapshot_table.go",
			from: "{ return s.Inherits }",
			to:   "{ return false }",
			test: engine("TestSnapshotOfFlattenedCloneKeepsParent"),
		},
		{
			name: "snapshots: pins in a damaged log are forgotten",
			file: "objectstore/volumelog/pins.go",
			from: "len(manifests) == 0",
			to:   "true",
			test: engine("TestCloneSurvivesLossOfItsPin"),
		},
	}...)
}
