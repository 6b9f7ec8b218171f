package e2e

import (
	"fmt"
	"testing"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// One of two servers runs the last release. The volume fails over in both directions, under a leader
// of each version. Finally, the release opens the journal that this version has left in a crash.
func TestFailoverWithLastRelease(t *testing.T) {
	testtier.Releases.Only(t)
	released := testtier.LastRelease().Binary(t)
	lease := func(g *gatewayProcess) {
		g.putFile("isergate.yaml", smallCache+fmt.Sprintf("cluster: {lease: %v}\n", config.RecommendedLease))
	}
	c := &rollingUpgrade{t: t, nodes: startNodes(t, "file://"+t.TempDir(), 1, nil, lease, func(g *gatewayProcess) { g.program = released })}
	_, c.rng = crashRounds(t, 1)
	c.h = newHistory(t, c.rng)
	older := c.all[0]
	newer := c.add(older.bucket(), nil, lease)
	c.join(newer)
	c.join(c.add(older.bucket(), nil, lease, func(g *gatewayProcess) { g.args = append(g.args, "--cluster-witness") }))
	c.create()

	names := map[*gatewayProcess]string{older: "the older node", newer: "the newer node"}
	for _, leader := range []*gatewayProcess{older, newer} {
		for _, move := range [][2]*gatewayProcess{{older, newer}, {newer, older}} {
			from, to := move[0], move[1]
			c.until("the node owns the volume", func() bool { return from.try("volume", "move", "crash", from.status().Node).code == exitOK })
			c.until("the node leads", func() bool { return leader.try("cluster", "transfer", leader.status().Node).code == exitOK })
			c.underLoad(fmt.Sprintf("%s leads, and %s is killed", names[leader], names[from]), func() {
				from.kill()
				c.until("the other server takes over", func() bool { return c.owner("crash") == to })
				c.rejoin(from)
			})
		}
	}

	c.underLoad("the newer node crashes, and returns with the release", func() {
		newer.kill()
		newer.program = released
		c.rejoin(newer)
	})
	c.until("the volume moves", func() bool { return newer.try("volume", "move", "crash", newer.status().Node).code == exitOK })
	newer.verify(c.h, 0, oracle.KeepAcked)
	t.Logf("campaign: %d acknowledged operations checked, 0 lost, none failed", c.acked)
}
