package e2e

import (
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// One gateway becomes a cluster of three and of five, every node is restarted, one is lost and replaced, and two leave again, all under load: the initiators, which have
// all paths, see no error, nothing that was acknowledged is lost, and in the end the volume has its three copies. Without ISERGATE_LONG=1 it ends when there are three and one was restarted.
func TestClusterGrowsAndShrinks(t *testing.T) {
	if testing.Short() {
		t.Skip("TestNemesis restarts nodes there")
	}
	t.Parallel()
	_, rng := crashRounds(t, 1)
	bucket := "file://" + t.TempDir()
	c := &nodes{t: t, depth: 8}
	first := c.add(bucket, nil)
	first.run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget)
	h := newHistory(t, rng)
	acked := uint64(0)
	under := func(what string, do func()) {
		t.Helper()
		l := c.through(h, rng, do)
		acked += l.Acknowledged
		if err := h.Rebase(judge(t, c.opener(), h, oracle.KeepAcked)); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		t.Logf("%s: %d operations acknowledged, the longest time without one was %v", what, l.Acknowledged, l.pause)
	}
	grow := func() {
		c.join(c.add(bucket, nil))
	}
	// id is that of a node in the cluster.
	id := func(g *gatewayProcess) string {
		var s api.Status
		g.get(&s, "/v1/status")
		return s.Node
	}
	// retire has a node that is in c.all no more give up what it holds, and removes it.
	retire := func(node string) {
		c.all[0].run("cluster", "drain", node, "--wait", "3m")
		c.all[0].run("cluster", "remove", node)
	}
	without := func(g *gatewayProcess) {
		c.all = slices.DeleteFunc(c.all, func(x *gatewayProcess) bool { return x == g })
	}

	under("cluster init", func() { first.run("cluster", "init") })
	under("two nodes join", func() { grow(); grow(); c.inSync("crash", 3) })
	first.run("volume", "set", "crash", "--ack", "quorum", "--flush", "quorum")
	restarted := c.all[:1]
	if testtier.Long.On() {
		under("two more join", func() { grow(); grow() })
		restarted = c.all
	}
	for i, g := range restarted {
		under("a node restarts", func() {
			if code := g.stop(); code != 0 {
				t.Fatalf("node %d stopped with exit code %d", i+1, code)
			}
			g.start()
			c.inSync("crash", 3)
		})
	}
	if !testtier.Long.On() { // TestNemesis loses owners too
		return
	}
	under("the owner is lost, and replaced", func() {
		lost := c.owner("crash")
		node := id(lost)
		lost.kill()
		without(lost)
		c.owner("crash")
		grow()
		retire(node)
		c.inSync("crash", 3)
	})
	under("two nodes leave", func() {
		for range 2 {
			g := c.all[len(c.all)-1]
			node := id(g)
			without(g)
			retire(node)
			g.stop()
		}
		c.inSync("crash", 3)
	})
	t.Logf("campaign: 1, 3, 5 and 3 nodes, all restarted, one lost: %d acknowledged operations checked, 0 lost, none failed", acked)
}

// A node that was removed offers nothing any more: its sessions end, nobody logs in, and it says why. So does one that starts again after it was removed.
func TestRemovedNode(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	c := newCluster(t, 2)
	c.until("the first node serves the volume", func() bool { return c.owner("crash") == c.all[0] })
	left, gone := c.all[0], c.all[1]
	var self api.Status
	gone.get(&self, "/v1/status")
	s, err := initiator.Dial(ctx, gone.options(overTCP, "iqn.2026-11.com.example:removed", crashTarget))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	left.fails(exitFailed, "drain it first", "cluster", "remove", self.Node)
	if r := left.try("cluster", "drain", self.Node[:8], "--wait", "1m"); r.code != exitOK || !strings.Contains(r.stderr, "only 1 node can hold volumes now") {
		t.Errorf("drain: exit %d\n%s", r.code, r.stderr)
	}
	left.run("cluster", "remove", self.Node)
	for _, when := range []string{"removed", "started again"} {
		c.until("it says so when it was "+when, func() bool { return strings.Contains(gone.try("status").stderr, "no longer a cluster member") })
		gone.awaitSessions(0)
		if s, err := initiator.Dial(ctx, gone.options(overTCP, "iqn.2026-11.com.example:removed", crashTarget)); err == nil {
			s.Close()
			t.Errorf("an initiator logs in at a node that was %s", when)
		}
		gone.kill()
		gone.launch()
	}

	other := newGatewayOn(t, "file://"+t.TempDir(), smallCache, "--open", "--cluster-listen", freeAddress(t))
	other.fixPortal()
	other.start()
	if r := other.try("cluster", "join", strings.TrimSpace(left.run("cluster", "token"))); r.code == exitOK || !strings.Contains(r.stderr, "set bucket.url") {
		t.Errorf("a node with another bucket is not refused with advice: exit %d\n%s", r.code, r.stderr)
	}
}
