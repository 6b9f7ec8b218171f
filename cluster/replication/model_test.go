package replication

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
)

// expectation is what a search of a model has to find.
type expectation string

const (
	holds    expectation = "holds"    // nothing, in all states
	caught   expectation = "caught"   // a violation: there is a bug in the model
	reached  expectation = "reached"  // the "violation" that says that a good state can be reached
	accepted expectation = "accepted" // nothing: the runs that it is given are runs of the model
	refused  expectation = "refused"  // a step that the model forbids
)

// modelCheck is one search. Definitions are separated by spaces.
type modelCheck struct {
	want              expectation
	name, model, defs string
	short             bool // part of every run; the others need ISERGATE_MODELS=1
}

var modelChecks = []modelCheck{
	{holds, "2 epochs, 1 write, coarse steps", "replication", "EPOCHS=2 WRITES=1 COARSE", true},
	{holds, "2 epochs, 1 write", "replication", "EPOCHS=2 WRITES=1", false},
	{holds, "2 epochs, 2 writes", "replication", "EPOCHS=2 WRITES=2", false},
	{holds, "3 epochs, fence records only, coarse steps", "replication", "EPOCHS=3 WRITES=0 COARSE", false},
	{holds, "2 epochs, 2 writes, no lease, no reads", "replication", "EPOCHS=2 WRITES=2 NO_READS LEASE_BROKEN", false},
	{holds, "earlier disk: 2 epochs, 1 write, coarse steps", "replication", "EPOCHS=2 WRITES=1 COARSE REVERT", false},
	{holds, "3 owners, 3 records", "bucket", "CLUSTER=3 LSNS=3", true},
	{holds, "3 owners, 4 records", "bucket", "CLUSTER=3 LSNS=4", false},
	{holds, "3 owners and a restore elsewhere, 3 records", "bucket", "CLUSTER=3 LSNS=3 RESTORE", false},

	{caught, "majority commit, takeover by any in-sync node", "replication", "EPOCHS=2 WRITES=1 BUG_MAJORITY_COMMIT", true},
	{caught, "a smaller set in force before it is agreed on", "replication", "EPOCHS=2 WRITES=1 BUG_SHRINK_BEFORE_CAS", false},
	{caught, "truncation by watermark", "replication", "EPOCHS=2 WRITES=1 BUG_TRUNCATE_BY_WATERMARK", false},
	{caught, "promise not persisted", "replication", "EPOCHS=2 WRITES=1 BUG_PROMISE_VOLATILE", false},
	{caught, "joiner admitted before it has caught up", "replication", "EPOCHS=2 WRITES=1 BUG_JOIN_BEFORE_CAUGHT_UP", false},
	{caught, "return without incarnation", "replication", "EPOCHS=2 WRITES=1 BUG_REJOIN_WITHOUT_INCARNATION", false},
	{caught, "in-sync set below a majority", "replication", "EPOCHS=2 WRITES=1 BUG_ISR_BELOW_MAJORITY", false},
	{caught, "acknowledged before the sync", "replication", "EPOCHS=2 WRITES=1 BUG_ACK_BEFORE_SYNC", false},
	{caught, "stale read without a lease", "replication", "EPOCHS=2 WRITES=1 LEASE_BROKEN", false},
	{caught, "takeover ignores the incarnation", "replication", "EPOCHS=2 WRITES=1 BUG_TAKEOVER_WITHOUT_INCARNATION", false},
	{caught, "new owner starts on another journal", "replication", "EPOCHS=3 WRITES=1 BUG_START_WITH_OTHER_JOURNAL", false},
	{caught, "change without a version", "replication", "EPOCHS=2 WRITES=1 BUG_CAS_WITHOUT_VERSION", false},
	{caught, "change of unknown outcome taken for failed", "replication", "EPOCHS=2 WRITES=1 BUG_CAS_ASSUMED_FAILED", false},
	{caught, "restarted owner resumes its epoch", "replication", "EPOCHS=2 WRITES=2 NO_READS BUG_RESUME_EPOCH", false},
	{caught, "serves before its fence record is committed", "replication", "EPOCHS=3 WRITES=1 BUG_SERVE_BEFORE_FENCE_COMMITTED", false},
	{caught, "lineage answer from an earlier connection", "replication", "EPOCHS=2 WRITES=2 BUG_STALE_LINEAGE", false},
	{caught, "earlier disk: trusted", "replication", "EPOCHS=2 WRITES=1 COARSE REVERT BUG_DISK_TRUSTED", false},
	{caught, "earlier disk: its promise trusted", "replication", "EPOCHS=2 WRITES=1 COARSE REVERT BUG_PROMISE_FROM_IMAGE", false},
	{caught, "earlier disk: an out-of-sync node vouches", "replication", "EPOCHS=2 WRITES=1 COARSE REVERT BUG_ANY_NODE_VOUCHES", false},
	{caught, "earlier disk: a query leaves older epochs open", "replication", "EPOCHS=2 WRITES=1 COARSE REVERT BUG_QUERY_DOES_NOT_FENCE", false},
	{caught, "earlier disk: verified below the fence record", "replication", "EPOCHS=2 WRITES=1 COARSE REVERT BUG_VERIFIED_BELOW_FENCE", false},
	{caught, "no fence at the bucket", "bucket", "CLUSTER=2 LSNS=2 BUG_NO_FENCE", true},
	{caught, "fence object collected", "bucket", "CLUSTER=2 BUG_FENCE_COLLECTED", false},
	{caught, "object watermark out of order", "bucket", "CLUSTER=2 LSNS=2 BUG_MARK_OUT_OF_ORDER", false},
	{caught, "key without epoch", "bucket", "CLUSTER=2 EPOCHS=2 BUG_KEY_WITHOUT_EPOCH", false},
	{caught, "objects beyond the checkpoint collected", "bucket", "CLUSTER=2 BUG_COLLECT_BEYOND_CHECKPOINT", false},
	{caught, "fence not checked against the checkpoint", "bucket", "CLUSTER=2 BUG_FENCE_NOT_CHECKED_AGAIN", false},
	{caught, "only the preceding epoch is fenced", "bucket", "BUG_ONLY_PRECEDING_EPOCH_FENCED", false},
	{caught, "destage before commit", "bucket", "CLUSTER=2 LSNS=2 BUG_DESTAGE_BEFORE_COMMIT", false},
	{caught, "checkpoint beyond the object watermark", "bucket", "CLUSTER=2 LSNS=2 BUG_CHECKPOINT_AHEAD", false},
	{caught, "epoch not opened by an object, restore", "bucket", "CLUSTER=2 RESTORE BUG_NO_OPEN_OBJECT", false},
	{caught, "open object collected, restore", "bucket", "RESTORE BUG_OPEN_COLLECTED", false},
	{caught, "no generation in objects, restore", "bucket", "LSNS=2 RESTORE BUG_NO_GENERATION", false},

	{reached, "a write acknowledged in each of two epochs", "replication", "EPOCHS=2 WRITES=2 GOAL=(nacked==4&&acked[1]==REC(1,1)&&acked[3]==REC(2,2))", false},
	{reached, "something committed in each of three epochs", "replication", "EPOCHS=3 WRITES=1 COARSE NO_WIPE GOAL=(nacked==4&&acked[1]==REC(1,1)&&acked[2]==REC(2,0)&&acked[3]==REC(3,0))", false},
	{reached, "wiped, admitted anew, takes over, serves", "replication", "EPOCHS=2 WRITES=1 GOAL=(inc[OWN(2)]&&SERVES(2)&&acked[1]==REC(1,1))", false},
	{reached, "deposed owner holds another record at a committed LSN", "replication", "EPOCHS=2 WRITES=1 GOAL=(ACTIVE(1)&&SERVES(2)&&STREAM(1,1)==REC(1,1)&&acked[1]==REC(2,0))", false},
	{reached, "shrunk, grown, a tail cut, then served", "replication", "EPOCHS=2 WRITES=1 GOALS GOAL=(seen==7&&SERVES(2)&&IN(cisr,0)&&OWN(2)!=0)", false},
	{reached, "harmless late acknowledgement by a deposed owner", "replication", "EPOCHS=2 WRITES=1 GOAL_LATE_ACK", false},
	{reached, "earlier disk: the write survives and all are verified", "replication", "EPOCHS=2 WRITES=1 COARSE REVERT GOAL=(wiped&&doubted==NODES&&SERVES(2)&&acked[1]==REC(1,1))", false},
	{reached, "third owner brings all to the bucket", "bucket", "GOAL=(mark[2]>1&&olen==LSNS)", false},
	{reached, "a put beyond a fence arrives and stays garbage", "bucket", "CLUSTER=2 GOAL=(KIND(OBJ(1,1))==FENCE&&KIND(OBJ(1,2))==DATA&&olen==LSNS)", false},
	{reached, "collected object comes back by a late put", "bucket", "CLUSTER=2 GOALS GOAL=(seen==1&&mark[1]>1&&olen==LSNS)", false},
	{reached, "fence in a collected gap, found and repaired", "bucket", "CLUSTER=2 GOALS GOAL=(seen==2&&mark[1]>1&&olen==LSNS)", false},
	{reached, "committed in the new epoch before the bucket is fenced", "bucket", "CLUSTER=2 GOAL=(phase[1]==FENCING&&clen==2&&ctag[1]==1&&mark[0]==2)", false},
	{reached, "restored elsewhere and destaging", "bucket", "CLUSTER=2 RESTORE GOAL=(REOPENED&&mark[OTHER]>1&&mark[0]>1&&olen==LSNS)", false},
	{reached, "harmless late object watermark of a deposed owner", "bucket", "CLUSTER=2 GOAL_LATE_OBJECT", false},
}

// collectionChecks cover the rules for deleting objects in model/README.md.
var collectionChecks = []modelCheck{
	{holds, "late deletes and a follower", "bucket", "LATE_DELETES FOLLOWER", false},
	{caught, "follower trusts a fence on a collected key", "bucket", "CLUSTER=2 LATE_DELETES FOLLOWER BUG_FOLLOWER_TRUSTS_FENCE", false},
	{holds, "everything, 4 records", "collect", "LSNS=4 TAKEOVER RELOCATION PARTS SNAPSHOTS CLONE FOLLOWER", false},
	{holds, "part reuse, 6 records", "collect", "LSNS=6 TAKEOVER PARTS", false},
	{holds, "relocation, rollback and a follower, 5 records", "collect", "RELOCATION SNAPSHOTS FOLLOWER", false},
	{holds, "snapshots and a clone, 6 records", "collect", "LSNS=6 TAKEOVER SNAPSHOTS CLONE", false},
	{caught, "R1 roots taken from memory", "collect", "TAKEOVER SNAPSHOTS BUG_ROOTS_FROM_MEMORY", false},
	{caught, "R1 older checkpoint ignored", "collect", "BUG_NEWEST_CHECKPOINT_ONLY", false},
	{caught, "R1 snapshots found by listing", "collect", "LSNS=7 SNAPSHOTS BUG_ROOTS_BY_LISTING", false},
	{caught, "R1 pin ignored", "collect", "SNAPSHOTS CLONE BUG_PIN_IGNORED", false},
	{caught, "R2 snapshot released at the watermark", "collect", "SNAPSHOTS BUG_RELEASE_AT_WATERMARK", false},
	{caught, "R3 sweep beyond the older checkpoint", "collect", "PARTS BUG_SWEEP_BEYOND_CHECKPOINT", false},
	{holds, "shared maps, 5 records", "collect", "TAKEOVER PARTS SHARED", false},
	{holds, "shared maps, snapshots and a follower, 4 records", "collect", "LSNS=4 TAKEOVER PARTS SHARED SNAPSHOTS FOLLOWER", false},
	{caught, "R15 layers deleted by a former owner's checkpoints", "collect", "TAKEOVER PARTS SHARED BUG_LAYERS_OF_FORMER_OWNER_DELETED", false},
	{caught, "R15 layers inherited from an old checkpoint", "collect", "TAKEOVER PARTS SHARED BUG_INHERIT_FROM_ANY_CHECKPOINT", false},
	{caught, "R16 checkpoints pass a merge", "collect", "PARTS SHARED BUG_MERGE_BESIDE_CHECKPOINTS", false},
	{caught, "R17 missing part read as empty", "collect", "PARTS SHARED RELOCATION FOLLOWER BUG_MISSING_PART_IS_EMPTY", false},
	{caught, "R4 part reused across epochs", "collect", "TAKEOVER PARTS BUG_REUSE_ACROSS_EPOCHS", false},
	{caught, "R4 part reused after a failed attempt", "collect", "PARTS BUG_REUSE_AFTER_FAILURE", false},
	{holds, "parts shared with snapshots, 5 records", "collect", "TAKEOVER PARTS SNAPSHOTS", false},
	{caught, "R4 parts of snapshots ignored", "collect", "PARTS SNAPSHOTS BUG_SNAPSHOT_PARTS_IGNORED", false},
	{caught, "R4 part of a deleted snapshot reused", "collect", "LSNS=6 PARTS SNAPSHOTS BUG_SHARE_DELETED_SNAPSHOT", false},
	{caught, "R4 snapshot built beside a checkpoint", "collect", "PARTS SNAPSHOTS BUG_SNAPSHOT_BESIDE_CHECKPOINT", false},
	{caught, "R4 parts dropped at a snapshot's position", "collect", "PARTS SNAPSHOTS BUG_WHOLE_BESIDE_SNAPSHOT", false},
	{caught, "R5 snapshot pins a recorded checkpoint", "collect", "LSNS=6 SNAPSHOTS BUG_RECORDED_BASE", false},
	{caught, "R5 snapshot without a manifest ignored", "collect", "SNAPSHOTS BUG_UNBUILT_SNAPSHOT_IGNORED", false},
	{caught, "R6 snapshot key reused", "collect", "SNAPSHOTS BUG_SNAPSHOT_KEY_REUSED", false},
	{caught, "R8 unconditional relocation", "collect", "RELOCATION BUG_RELOCATE_UNCONDITIONALLY", false},
	{caught, "R9 no second lookup", "collect", "RELOCATION FOLLOWER BUG_NO_SECOND_LOOKUP", false},
	{caught, "R9 read while loading", "collect", "FOLLOWER BUG_READ_WHILE_LOADING", false},
	{caught, "R9 read past a rollback", "collect", "SNAPSHOTS FOLLOWER BUG_READ_PAST_ROLLBACK", false},
	{caught, "R10 rollback to a deleted snapshot", "collect", "SNAPSHOTS BUG_ROLLBACK_TO_DELETED", false},
	{caught, "R11 clone before its pin is stored", "collect", "TAKEOVER SNAPSHOTS CLONE BUG_CLONE_BEFORE_PIN_STORED", false},
	{caught, "R11 unpin without a tombstone", "collect", "LSNS=6 SNAPSHOTS CLONE BUG_UNPIN_WITHOUT_TOMBSTONE", false},
	{caught, "R11 unpin right after flattening", "collect", "LSNS=6 SNAPSHOTS CLONE BUG_UNPIN_AT_FLATTEN", false},
	{holds, "history and relocation, 5 records", "collect", "TAKEOVER RELOCATION SNAPSHOTS HISTORY", false},
	{holds, "history and a clone, 6 records", "collect", "LSNS=6 TAKEOVER SNAPSHOTS CLONE HISTORY", false},
	{caught, "R12 log of the window collected", "collect", "SNAPSHOTS HISTORY BUG_WINDOW_COLLECTED", false},
	{caught, "R12 anchor taken from memory", "collect", "TAKEOVER SNAPSHOTS HISTORY BUG_ANCHOR_FROM_MEMORY", false},
	{caught, "R13 past state of a deleted anchor", "collect", "LSNS=6 SNAPSHOTS HISTORY BUG_PAST_OF_DELETED_ANCHOR", false},
	{caught, "R14 replay past a rollback", "collect", "LSNS=7 SNAPSHOTS HISTORY BUG_REPLAY_PAST_ROLLBACK", false},
	{reached, "a past state outlives its anchor", "collect", "LSNS=7 SNAPSHOTS HISTORY GOAL=(snap[stored]&&held[snap[stored]]!=loc[snap[stored]]&&!anchor[stored]&&doomedData)", false},
	{reached, "a released snapshot is collected", "collect", "LSNS=6 SNAPSHOTS CLONE GOAL=(clone==INDEPENDENT&&pin[3]&&doomedSnapshot)", false},
}

func TestModelOfCollection(t *testing.T) { runChecks(t, collectionChecks) }

// TestModel has spin visit every state of the models in model/, and find the bugs that are planted there. ISERGATE_MODELS=1 runs all of it; that takes half an hour on 2 cores that are shared, and 8 GiB.
func TestModel(t *testing.T) { runChecks(t, modelChecks) }

func runChecks(t *testing.T, checks []modelCheck) {
	needSpin(t)
	for _, c := range checks {
		if !c.short && !testtier.Models.On() {
			continue
		}
		t.Run(c.model+"/"+c.name, func(t *testing.T) {
			t.Parallel()
			c.run(t, t.TempDir())
		})
	}
}

// TestTraces replays runs of this program in the model: that takes each step of theirs, breaks no invariant, and ends where they do.
func TestTraces(t *testing.T) {
	needSpin(t)
	from, to := testtier.Seeds(t, 500, 2000, 2000)
	var steps []string
	for seed := from; seed <= to; seed++ {
		r := traced(seed, 3, 3)
		if r.w.wrong != "" {
			t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { t.Error(r.w.wrong) })
			continue
		}
		steps = append(steps, r.steps...)
	}
	t.Run("accepted", func(t *testing.T) {
		t.Parallel()
		modelCheck{accepted, "", "replication", "EPOCHS=3 WRITES=3 TRACE", true}.replay(t, steps)
	})
	t.Run("refused", func(t *testing.T) { // an acknowledgement without a sync
		t.Parallel()
		steps := []string{"RUN, 0, 0, 0,", "START, 1, 0, 0,", "PROMISE, 1, 1, 0,", "RECONCILE, 1, 1, 0,", "PROMISE, 1, 2, 0,", "RECONCILE, 1, 2, 0,", "SYNC, 0, 0, 0,", "RECEIVE, 1, 1, 0,", "SYNC, 1, 0, 0,", "RECEIVE, 1, 2, 0,", "COMMIT, 1, 0, 0,"}
		modelCheck{refused, "", "replication", "EPOCHS=3 WRITES=3 TRACE", true}.replay(t, steps)
	})
}

func needSpin(t *testing.T) {
	if testing.Short() {
		t.Skip("spin is not run with -short")
	}
	testtier.System.Need(t, "spin", "gcc")
}

// replay gives the model steps to take.
func (c modelCheck) replay(t *testing.T, steps []string) {
	model, err := os.ReadFile("model/replication.pml")
	if err != nil {
		t.Fatal(err)
	}
	var names []string // in the model's words, which are numbers to the compiler
	for _, m := range regexp.MustCompile(`(?m)^#define ([A-Z_]+) (\d+)\b`).FindAllStringSubmatch(string(model), -1) {
		names = append(names, m[1]+",", m[2]+",")
	}
	dir := t.TempDir()
	text := "static const unsigned char steps[] = {\n" + strings.NewReplacer(names...).Replace(strings.Join(steps, "\n")) + "\n0, 0, 0, 0 };\n"
	if err := os.WriteFile(filepath.Join(dir, "steps.h"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	c.run(t, dir)
}

// run searches, and tells the story of what it finds if that was not expected.
func (c modelCheck) run(t *testing.T, dir string) {
	model, err := os.ReadFile("model/" + c.model + ".pml")
	if err != nil {
		t.Fatal(err)
	}
	var defs strings.Builder
	for _, d := range strings.Fields(c.defs) {
		name, value, _ := strings.Cut(d, "=")
		fmt.Fprintf(&defs, "#define %s %s\n", name, value)
	}
	if err := os.WriteFile(filepath.Join(dir, "m.pml"), append([]byte(defs.String()), model...), 0o600); err != nil {
		t.Fatal(err)
	}
	do := func(name string, args ...string) string {
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if err != nil && name != "./pan" { // which fails when it finds something
			t.Fatalf("%s: %v\n%s", name, err, out)
		}
		return string(out)
	}
	began := time.Now()
	do("spin", "-a", "m.pml")
	build := []string{"-O1", "-DSAFETY", "-DNOREDUCE", "-DVECTORSZ=512", "-o", "pan", "pan.c"}
	search := []string{"-m1000000", "-w24"}
	switch c.want {
	case caught, reached: // the shortest
		if c.model != "collect" && c.model != "start" {
			build = append(build, "-DBFS") // does not support hidden variables
		}
		search = append(search, "-E")
	case holds:
		build[0] = "-O2"
		search = append(search, "-E")
	}
	if c.want != holds && (c.short || c.model == "collect" || c.model == "start" || strings.Contains(c.defs, "REVERT")) {
		build[0] = "-O0" // compiling takes longer than the search
	}
	do("gcc", build...)
	out := do("./pan", search...)

	found := "nothing"
	switch {
	case strings.Contains(out, "invalid end state (at"):
		found = "a step that is not allowed"
	case strings.Contains(out, "assertion violated"):
		found = "a violation"
	case !strings.Contains(out, "errors: 0") || strings.Contains(out, "Search not completed") || strings.Contains(out, "depth too small"):
		t.Fatalf("the search ended early:\n%s", out)
	}
	expected := map[expectation]string{holds: "nothing", accepted: "nothing", caught: "a violation", reached: "a violation", refused: "a step that is not allowed"}[c.want]
	states := regexp.MustCompile(`(?m)^ *([0-9.e+]+) states, stored`).FindStringSubmatch(out)
	if found != expected {
		t.Fatalf("found %s, not %s:\n%s", found, expected, story(do("./pan", "-r")))
	}
	if len(states) > 0 {
		t.Logf("%s: %s states, %.1f s", c.want, states[1], time.Since(began).Seconds())
	}
}

// story is what the model says on its way to what was found.
func story(replay string) string {
	var lines []string
	for line := range strings.Lines(replay) {
		if strings.HasPrefix(line, "#processes") {
			break
		}
		if !regexp.MustCompile(`^\s*\d+:|^\s*$|^\tD_STEP`).MatchString(line) {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "")
}
