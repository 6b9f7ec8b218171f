// Package modeltest runs two real engines through random operations and faults, and compares them
// and their bucket with a model of each volume. Disks, bucket and time are simulated.
//
// Failures, the Spin models and .ci/mutants name these invariants of the object tier:
//
//   - O1: Relocations, snapshots, pins and rollbacks take effect in the order of the log.
//   - O2: Only what no root reaches is deleted. The roots are the two retained checkpoints, their
//     snapshots and pins, and the log from the older one on.
//   - O3: A new root derives from an existing one, through the log, so a dead object stays dead.
//   - O4: Only keys before the older checkpoint are deleted, and never fences or open objects.
//   - O5: A stale or incomplete map causes a wait, never zeros, old data or a report of damage.
//   - O6: Relocation changes only locations.
//   - O7: No key and nonce encrypt two different messages.
//   - O8: Nothing is written in the formats of a higher level. Below level 3, no log object is deleted.
//   - O9: The history holds every state in its window. The state for a time has all that was uploaded
//     by then, and nothing written later.
//
// TestDisasters adds history, a mirror and a standby site, with wrong clocks and outages of either
// bucket. It audits the mirror after each change. The mirror's history may refuse a time because of a
// temporary fence, which is counted. TestSwitchToTheMirror loses the first bucket for good.
//
// Most seeds start at the newest format level. The others upgrade from level 2 or 3 as they run.
// Seven seeds in eleven share their maps, with parts of a few entries. Their volumes of 48 blocks
// therefore reach separate map parts, layer files and background merges.
//
// ISERGATE_SEEDS=N or FIRST-LAST selects the seeds, and ISERGATE_SEED=N runs one and prints its
// trace. A seed fixes the configuration, identities, faults and retry jitter; .ci/replay also fixes
// goroutine scheduling. A failing seed saves its trace to a file.
//
// TestYear and the tests of costs use the same engines with larger volumes, and a bucket that counts
// and has no faults. ISERGATE_LONG=1 selects the whole year.
//
// Replication is idealized, and there is no gateway and no restore that accepts a loss.
package modeltest
