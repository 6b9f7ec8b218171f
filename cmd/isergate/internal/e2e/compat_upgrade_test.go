package e2e

import (
	"fmt"
	"testing"

	"github.com/isergate/isergate/iser/initiator/oracle"
)

// A cluster of the released program is upgraded node by node under load. In each mix of versions,
// every node takes a turn at leading, changing the configuration and being killed. No operation may
// fail and no acknowledged write may be lost. The cluster is then finalized, collects the objects
// of the release, and is restored from its bucket.
func TestRollingUpgrade(t *testing.T) {
	released := releasedBinary(t)
	t.Parallel()
	_, rng := crashRounds(t, 1)
	c := startNodes(t, "file://"+t.TempDir(), 3, nil, func(g *gatewayProcess) { g.program = released })
	c.create()
	h := newHistory(t, rng)
	var acked uint64
	underLoad := func(what string, do func()) {
		t.Helper()
		t.Log(what)
		acked += c.through(h, rng, do).Acknowledged
		if err := h.Rebase(judge(t, c.opener(), h, oracle.KeepAcked)); err != nil {
			t.Fatal(err)
		}
	}
	// rejoin starts a node and waits until all nodes, itself included, see three current replicas.
	rejoin := func(g *gatewayProcess) {
		c.more(50)
		g.start()
		for _, g := range c.all {
			(&nodes{t: t, all: []*gatewayProcess{g}}).inSync("crash", 3)
		}
	}
	for i, next := range c.all {
		underLoad(fmt.Sprintf("upgrade node %d", i+1), func() {
			if code := next.stop(); code != exitOK {
				t.Fatalf("exit %d", code)
			}
			next.program = binary
			rejoin(next)
		})
		if i == len(c.all)-1 {
			break
		}
		next.fails(exitFailed, "upgrade or remove", "upgrade", "finalize")
		for k, g := range c.all {
			underLoad(fmt.Sprintf("node %d leads, changes the configuration and is killed", k+1), func() {
				c.until("the node leads", func() bool { return g.try("cluster", "transfer", g.status().Node).code == exitOK })
				name := fmt.Sprintf("v%d-%d", i, k)
				g.run("volume", "create", name, "--size", "1MiB", "--target", target+name)
				c.inSync(name, 3)
				g.run("acl", "add", target+name, host)
				g.run("volume", "resize", name, "2MiB")
				g.run("volume", "set", name, "--flush", "object")
				g.run("lun", "unmap", target+name, "0")
				g.run("volume", "delete", name, "--purge")
				g.kill()
				rejoin(g)
			})
		}
	}

	first := c.all[0]
	before := first.audited("crash")
	underLoad("finalize, collect, and kill the owner", func() {
		first.run("upgrade", "finalize")
		first.collect("crash", "--grace", "0")
		owner := c.owner("crash")
		owner.run("volume", "gc", "crash", "--grace", "0")
		owner.kill()
		rejoin(owner)
	})
	live := first.collect("crash", "--grace", "0").Storage.LiveBytes
	after := first.audited("crash")
	if before.Format != 2 || after.Format != 3 || after.Bytes >= before.Bytes || after.Bytes > live*3/2 {
		t.Errorf("%d bytes are live\nbefore: %+v\nafter: %+v", live, before, after)
	}
	t.Logf("campaign: collection took the bucket from %d to %d bytes, with %d live", before.Bytes, after.Bytes, live)
	for _, g := range c.all {
		g.kill()
		g.wantRefusedBy(released)
	}
	g := newGatewayOn(t, c.all[0].bucket(), smallCache, "--open").start()
	g.restoreCrash()
	g.verify(h, 0, oracle.KeepAcked)
	t.Logf("campaign: 3 nodes upgraded, 6 killed in mixed clusters: %d acknowledged operations checked, 0 lost, none failed", acked)
}
