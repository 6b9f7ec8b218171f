package e2e

import (
	"encoding/json"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator/oracle"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// stopped runs a command about the cluster of a gateway that does not run, or should not.
func (g *gatewayProcess) stopped(args ...string) result {
	g.t.Helper()
	return execute(g.t, nil, binary, append([]string{"cluster", args[0], "--config", filepath.Join(g.dir, "isergate.yaml"), "--data-dir", g.data()}, args[1:]...)...)
}

// refused runs a command that has to be refused with text.
func (g *gatewayProcess) refused(text string, args ...string) {
	g.t.Helper()
	if r := g.stopped(args...); r.code != exitFailed || !strings.Contains(r.stderr, text) {
		g.t.Errorf("isergate cluster %q: exit %d, want a refusal with %q:\n%s%s", args, r.code, text, r.stdout, r.stderr)
	}
}

// must runs a command that has to succeed.
func (g *gatewayProcess) must(args ...string) string {
	g.t.Helper()
	r := g.stopped(args...)
	if r.code != exitOK {
		g.t.Fatalf("isergate cluster %q: exit %d\n%s", args, r.code, r.stderr)
	}
	return r.stdout
}

// writeThrough writes for a while, and then waits until n nodes have all of it.
func (c *nodes) writeThrough(h *oracle.History, rng *rand.Rand, n int, fault func()) {
	c.t.Helper()
	c.through(h, rng, fault)
	c.inSync("crash", n)
}

// vote waits until these nodes vote in Raft, and no others.
func (c *nodes) vote(all ...*gatewayProcess) {
	c.t.Helper()
	var ids []string
	for _, g := range all {
		var s api.Status
		g.get(&s, "/v1/status")
		ids = append(ids, s.Node)
	}
	c.until("these nodes vote", func() bool {
		var s api.Cluster
		all[0].json(&s, "cluster", "list")
		votes := 0
		for _, n := range s.Nodes {
			if n.Voter {
				votes++
			}
			if n.Voter != slices.Contains(ids, n.ID) {
				return false
			}
		}
		return votes == len(all)
	})
}

// recovered starts a node that goes on with its cluster, and checks that it has everything, and says that it may not.
func (c *nodes) recovered(g *gatewayProcess, h *oracle.History, generation uint64) {
	c.t.Helper()
	c.all = []*gatewayProcess{g.start()}
	c.owner("crash")
	if err := h.Rebase(judge(c.t, c.opener(), h, oracle.KeepAcked)); err != nil {
		c.t.Fatal(err)
	}
	if v := g.show("crash"); v.Generation != generation+1 {
		c.t.Errorf("generation %d follows %d", v.Generation, generation)
	}
	if got := g.countEvents("error", "writes_lost"); got != "1" {
		c.t.Errorf("%s events say that writes may be lost", got)
	}
	u, _, done, err := c.opener()(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	defer done()
	if err := u.Flush(c.t.Context()); !isLost(err) {
		c.t.Errorf("the first flush: %v", err)
	}
	if err := u.Flush(c.t.Context()); err != nil {
		c.t.Errorf("the second flush: %v", err)
	}
}

// hasFinishedRecovery reads a copy of a running node's Raft log. An owner serves a recovered volume
// first, and records that a moment later. Until then, the recovery can be repeated.
func (g *gatewayProcess) hasFinishedRecovery() bool {
	dir := g.t.TempDir()
	if os.CopyFS(dir, os.DirFS(filepath.Join(g.data(), "cluster"))) != nil {
		return false // the node has renamed a file
	}
	left, err := cluster.Inspect(dir)
	return err == nil && !slices.ContainsFunc(left.State.Configurations, func(c *meta.Configuration) bool { return c.Recovered })
}

// enter brings a gateway into the cluster.
func (c *nodes) enter(g *gatewayProcess) {
	c.t.Helper()
	g.start().run("cluster", "join", strings.TrimSpace(c.living().run("cluster", "token")))
	c.all = append(c.all, g)
}

// openEpoch does to a volume's bucket what an owner does that took over and was lost before it put anything.
func openEpoch(t *testing.T, url string, id uuid.UUID) {
	t.Helper()
	b, err := objectstore.Open(t.Context(), url, objectstore.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	x, err := volumelog.Inspect(t.Context(), b, id, false)
	if err != nil {
		t.Fatal(err)
	}
	want := volumelog.Want{Epoch: x.Epoch + 1, Generation: x.Generation, Writer: volumelog.NewIdentity(uuid.New()), Attributes: x.Attributes, Holds: x.LSN}
	if _, _, err := volumelog.Attach(t.Context(), b, id, want, volumelog.Replay{}); err != nil {
		t.Fatal(err)
	}
}

// epochsIn counts the epochs in which a volume's log has objects.
func epochsIn(t *testing.T, url string, id uuid.UUID) int {
	t.Helper()
	b, err := objectstore.Open(t.Context(), url, objectstore.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	objects, err := b.List(t.Context(), "volumes/"+id.String()+"/log/", "", 1000)
	if err != nil {
		t.Fatal(err)
	}
	epochs := map[string]bool{}
	for _, o := range objects {
		epochs[filepath.Dir(o.Key)] = true
	}
	t.Logf("%d objects in %d epochs", len(objects), len(epochs))
	return len(epochs)
}

// Two of three nodes are lost with their disks. The third goes on with everything that was acknowledged at quorum, and grows to a cluster that can do without it.
func TestMajorityLost(t *testing.T) {
	t.Parallel()
	_, rng := crashRounds(t, 1)
	c := newCluster(t, 3)
	c.vote(c.all...)
	h := newHistory(t, rng)
	c.writeThrough(h, rng, 3, func() { c.all[0].run("volume", "wait", "crash", "--level", "object") }) // the bucket has some of it
	left := c.all[rng.IntN(3)]
	volume := left.show("crash")
	id, generation := uuid.MustParse(volume.UUID), volume.Generation
	left.refused("the gateway is running", "recover")
	var lost []*gatewayProcess
	for _, g := range c.all {
		if g != left {
			g.kill()
			lost = append(lost, g)
		}
	}
	left.fails(exitFailed, "a majority of the nodes must be online", "cluster", "token")
	left.kill()
	other, err := net.Listen("tcp", lost[0].args[slices.Index(lost[0].args, "--cluster-listen")+1])
	if err != nil {
		t.Fatal(err)
	}
	left.refused("is still running", "recover", "--yes")
	_ = other.Close()
	for _, g := range lost {
		g.lose("")
	}
	openEpoch(t, left.bucket(), id)
	if plan := left.must("recover"); !strings.Contains(plan, "Nothing was changed") {
		t.Errorf("the plan:\n%s", plan)
	}
	var r gateway.Recovery
	if err := json.Unmarshal([]byte(left.must("recover", "--yes", "--output", "json")), &r); err != nil {
		t.Fatal(err)
	}
	if !r.Done || len(r.Lost) != 2 || len(r.Volumes) != 1 || r.Volumes[0].Node != r.Node.ID || r.Volumes[0].LSN < r.Volumes[0].BucketLSN {
		t.Errorf("%+v", r)
	}
	c.recovered(left, h, generation)
	left.run("volume", "wait", "crash", "--level", "object")
	if epochs := epochsIn(t, left.bucket(), id); epochs > 32 { // failovers on a busy machine add some
		t.Errorf("the bucket has objects in %d epochs after the recovery", epochs)
	}
	c.until("the cluster's log records the end of the recovery", left.hasFinishedRecovery)
	left.kill()
	left.refused("no recovery is needed", "recover")
	left.refused("the only member", "leave")
	if testing.Short() {
		return // TestNemesis has clusters go on under the race detector
	}
	left.start()

	for range 2 {
		g := newGatewayOn(t, left.bucket(), smallCache, "--open", "--cluster-listen", freeAddress(t))
		g.fixPortal()
		c.enter(g)
	}
	c.inSync("crash", 3)
	c.until("the owner's metrics say so", func() bool {
		g := c.owner("crash")
		return g.metric(`isergate_volume_copies_in_sync{volume="crash"}`) == "3" && g.metric(`isergate_volume_copies_wanted{volume="crash"}`) == "3" && g.metric("isergate_cluster_has_leader") == "1"
	})
	c.through(h, rng, left.kill)
	judge(t, c.opener(), h, oracle.KeepAcked)
	c.until("an event says that a node has taken the volume over", func() bool {
		return slices.ContainsFunc(c.all, func(g *gatewayProcess) bool {
			return g.cmd != nil && strings.Contains(g.run("events", "crash"), "volume_taken_over")
		})
	})
	for _, n := range r.Lost {
		c.living().run("cluster", "remove", n.ID.String())
	}
}

// One node of three is lost while another one is away, which holds less. What is left is a majority; but a person may go on with the newer one alone, and have the other join again.
func TestSurvivorJoinsAgain(t *testing.T) {
	if testing.Short() {
		t.Skip("TestMajorityLost recovers a cluster under the race detector")
	}
	t.Parallel()
	_, rng := crashRounds(t, 1)
	c := newCluster(t, 3)
	c.vote(c.all...)
	h := newHistory(t, rng)
	left, lost, away := c.all[0], c.all[1], c.all[2]
	c.writeThrough(h, rng, 2, away.kill)
	generation := left.show("crash").Generation
	left.kill()
	lost.kill()
	lost.lose("")

	newer, older := filepath.Join(left.dir, "newer"), filepath.Join(left.dir, "older")
	left.must("recover", "--save", newer)
	away.must("recover", "--save", older)
	left.refused("2 of 3 voters survive", "recover", older)
	away.refused("run the recovery there", "recover", newer)
	left.must("recover", "--yes")
	c.recovered(left, h, generation)

	logs, err := filepath.Glob(filepath.Join(away.data(), "cluster", "*", "log"))
	if err != nil || len(logs) != 1 {
		t.Fatalf("logs of the cluster: %v, %v", logs, err)
	}
	if err := os.Remove(logs[0]); err != nil { // a node without its log can join again too
		t.Fatal(err)
	}
	away.refused("isergate cluster leave", "recover")
	away.must("leave")
	away.refused("not the data directory of a cluster node", "leave")
	c.enter(away)
	var id api.Status
	away.get(&id, "/v1/status")
	left.run("cluster", "undrain", id.Node)
	c.inSync("crash", 2)
	left.get(&id, "/v1/status")
	left.run("cluster", "drain", id.Node)
	c.until("the node that has joined again serves the volume", func() bool { return c.owner("crash") == away })
	if err := h.Rebase(judge(t, away.opener(crashTarget, 0), h, oracle.KeepAcked)); err != nil {
		t.Fatal(err)
	}

	// That one is lost too, and the other has no copy any more: the volume comes back from its bucket.
	c.inSync("crash", 1)
	c.vote(away)
	c.through(h, rng, left.kill)
	away.run("volume", "wait", "crash", "--level", "object")
	away.kill()
	away.lose("")
	if plan := left.must("recover", "--yes"); !strings.Contains(plan, "Not recovered: crash. All surviving replicas are older than the bucket.") {
		t.Errorf("the plan:\n%s", plan)
	}
	left.start()
	left.run("lun", "unmap", crashTarget, "0")
	left.run("volume", "delete", "crash", "--lost")
	left.run("volume", "restore", "--from", left.bucket(), "--volume", "crash")
	left.run("lun", "map", crashTarget, "crash")
	c.all = []*gatewayProcess{left}
	c.owner("crash").verify(h, 0, oracle.KeepAcked)
}

// Two of four nodes are lost, and the one that knows the cluster best has no copy of the volume: it goes on with the cluster, and the other one, when it has joined again, with the volume. ISERGATE_LONG=1 runs it.
func TestOtherSurvivorHasTheVolume(t *testing.T) {
	testtier.Long.Only(t)
	t.Parallel()
	_, rng := crashRounds(t, 1)
	c := newCluster(t, 3)
	c.vote(c.all...)
	fourth := newGatewayOn(t, c.all[0].bucket(), smallCache, "--open", "--cluster-listen", freeAddress(t))
	fourth.fixPortal()
	c.enter(fourth)
	h := newHistory(t, rng)
	c.writeThrough(h, rng, 3, func() {})
	holder := c.owner("crash")
	var owner api.Status
	holder.get(&owner, "/v1/status")
	generation := holder.show("crash").Generation
	// An upload by a successor would make the holder's copy older than the bucket.
	bucket := strings.TrimPrefix(holder.bucket(), "file://")
	if err := os.Rename(bucket, bucket+".away"); err != nil {
		t.Fatal(err)
	}
	holder.kill()
	c.until("the node without a copy knows more", func() bool {
		var s api.Cluster
		fourth.json(&s, "cluster", "list")
		return slices.ContainsFunc(s.Nodes, func(n api.ClusterNode) bool { return n.ID == owner.Node && !n.Alive })
	})
	for _, g := range c.all {
		if g.cmd != nil {
			g.kill()
		}
		if g != holder && g != fourth {
			g.lose("")
		}
	}
	if err := os.Rename(bucket+".away", bucket); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(holder.dir, "remains")
	holder.must("recover", "--save", file)
	var r gateway.Recovery
	if err := json.Unmarshal([]byte(fourth.must("recover", file, "--yes", "--output", "json")), &r); err != nil {
		t.Fatal(err)
	}
	if len(r.Others) != 1 || len(r.Volumes) != 1 || r.Volumes[0].Node != r.Others[0].ID {
		t.Errorf("%+v", r)
	}
	const earlier = "An earlier recovery selected replicas"
	if with, without := fourth.must("recover", file), fourth.must("recover"); strings.Contains(with, earlier) || !strings.Contains(without, earlier) {
		t.Errorf("once more, with the file and without:\n%s\n%s", with, without)
	}
	fourth.start()
	holder.must("leave")
	c.all = []*gatewayProcess{fourth}
	c.enter(holder)
	if c.owner("crash") != holder {
		t.Error("the volume goes on elsewhere")
	}
	judge(t, holder.opener(crashTarget, 0), h, oracle.KeepAcked)
	if v := holder.show("crash"); v.Generation != generation+1 {
		t.Errorf("generation %d follows %d", v.Generation, generation)
	}
	c.inSync("crash", 2)
}
