package main

// These changes get around the deletion delay, the admission check, or the checks of the site's record.
func init() {
	mutants = append(mutants, []mutant{
		{
			name: "delay: the countdown runs out under a hold",
			file: "gateway/internal/volume/trash.go",
			from: "if delay == 0 ||",
			to:   "if true ||",
			test: test{pkg: "./gateway", run: "TestPurgeWaitsForTheDelayAfterItsLastHold"},
		},
		{
			name: "delay: a repeated group displaces a snapshot",
			file: "gateway/internal/snapshot/prune.go",
			from: "= s.WholePeriods != nil && s.WholePeriods()",
			to:   "= false",
			test: test{pkg: "./gateway", run: "TestRepeatedGroupDisplacesNoSnapshot"},
		},
		{
			name: "admission: a rebuild from a copy takes a silent mirror",
			file: "gateway/internal/admin/switchover/mirrors.go",
			from: "case fromCopy:",
			to:   "case fromCopy && false:",
			test: test{pkg: "./gateway", run: "TestTakeoverInAMirrorInheritsOnlyAbandonedMirrors"},
		},
		{
			name: "admission: a rebuild ignores heartbeats",
			file: "gateway/internal/admin/switchover/mirrors.go",
			from: "if m.Source != url {",
			to:   "if true {",
			test: test{pkg: "./gateway", run: "TestRebuildRefusesAnIdleSiteWithAMirror"},
		},
		{
			name: "admission: a copy fences another site",
			file: "gateway/internal/admission/admission.go",
			from: "found[i] = id",
			to:   "_ = i",
			test: test{pkg: "./gateway", run: "TestRehearsalLeavesProductionAlone"},
		},
		{
			name: "record: a recovery check does not read it",
			file: "gateway/internal/admin/recovery/check.go",
			from: "= verifyRecord(),",
			to:   "= nil,",
			test: test{pkg: "./gateway", run: "TestRecoveryCheckRepairsTheRecord"},
		},
		{
			name: "record: a newer volume goes unnoticed",
			file: "gateway/internal/standby/record_check.go",
			from: "if !used.After(r.Time) ||",
			to:   "if true ||",
			test: test{pkg: "./gateway", run: "TestOutdatedRecordFailsTheDrillAndLosesNoVolume"},
		},
		{
			name: "record: a key rotation does not store it",
			file: "gateway/internal/admin/stores/keys.go",
			from: "a.opt.Standby.StoreRecords(ctx)",
			to:   "ctx.Err()",
			test: test{pkg: "./gateway", run: "TestKeyRotationCoversTheRecord"},
		},
	}...)
}
