package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// The owner of a volume is killed under load, again and again: another node serves it, with everything that was acknowledged at quorum, and the initiator notices a pause and nothing else. At the end the whole cluster is lost, and another
// one restores the volume from the bucket.
func TestOwnerKilled(t *testing.T) {
	if testing.Short() {
		t.Skip("its times mean little under the race detector; TestNemesis kills owners there")
	}
	t.Parallel()
	rounds, rng := crashRounds(t, testtier.Soak.Pick(1, 60))
	c := newCluster(t, 3)
	for i, g := range c.all { // a slow machine keeps the contract from being met for a while
		c.until(fmt.Sprintf("node %d, which may stand by, has nothing to complain of", i+1), func() bool {
			var s api.Status
			g.get(&s, "/v1/status")
			return len(s.ContractUnmet) == 0
		})
	}
	h := newHistory(t, rng)
	var acked uint64
	var pause time.Duration
	for range rounds {
		g := c.owner("crash")
		l := c.through(h, rng, g.kill)
		if c.owner("crash") == g {
			t.Fatal("a dead node serves the volume")
		}
		if err := h.Rebase(judge(t, c.opener(), h, oracle.KeepAcked)); err != nil {
			t.Fatal(err)
		}
		acked, pause = acked+l.Acknowledged, max(pause, l.pause)
		g.start()
		c.inSync("crash", 3)
	}
	t.Logf("campaign: %d owners killed: %d acknowledged operations checked, 0 lost, none failed; the longest time without one was %v", rounds, acked, pause.Round(time.Millisecond))

	g := c.living()
	g.run("volume", "wait", "crash", "--level", "object")
	for _, g := range c.all {
		g.kill()
	}
	c = startNodes(t, g.bucket(), 1, nil)
	c.all[0].run("volume", "restore", "--from", g.bucket(), "--volume", "crash")
	c.all[0].run("target", "create", crashTarget)
	c.all[0].run("lun", "map", crashTarget, "crash")
	c.owner("crash").verify(h, 0, oracle.KeepAcked)
}

func TestVolumeCommandsReportNoQuorum(t *testing.T) {
	t.Parallel()
	c := startNodes(t, "file://"+t.TempDir(), 3, nil)
	c.create()
	owner := c.owner("crash")
	for _, g := range c.all {
		if g != owner {
			g.kill()
		}
	}
	c.until("the owner's lease ends", func() bool { return owner.show("crash").State == "standby" })
	owner.fails(exitFailed, "no quorum", "volume", "resize", "crash", "1GiB")
}

func TestMappingIsServedByAllNodesAtOnce(t *testing.T) {
	t.Parallel()
	c := startNodes(t, "file://"+t.TempDir(), 3, nil, longLease)
	c.all[0].run("volume", "create", "v", "--size", "1MiB", "--target", target)
	var clients []*api.Client
	for _, g := range c.all {
		client, err := api.NewClient(g.api(), api.ClientOptions{})
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		clients = append(clients, client)
	}
	wantLUNs := func(n int, after error) {
		t.Helper()
		for i, client := range clients {
			if all, err := client.Targets(t.Context()); after != nil || err != nil || len(all) != 1 || len(all[0].LUNs) != n {
				t.Fatalf("node %d has %+v, want %d LUNs: %v, %v", i, all, n, after, err)
			}
		}
	}
	for _, client := range clients {
		wantLUNs(0, client.UnmapLUN(t.Context(), target, 0))
		_, err := client.MapLUN(t.Context(), target, api.MapLUN{Volume: "v"})
		wantLUNs(1, err)
	}
}
