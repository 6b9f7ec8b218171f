package e2e

import (
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/iser/initiator/oracle"
)

// moveTo gives a stopped node a new cluster address, and returns it.
func (g *gatewayProcess) moveTo(address string) string {
	g.args[slices.Index(g.args, "--cluster-listen")+1] = address
	return address
}

// A cluster with data is killed as soon as the third join returns. The two newcomers serve it, at
// new addresses, without the node that held the only copy before.
func TestJoinedNodesServeAtNewAddresses(t *testing.T) {
	t.Parallel()
	_, rng := crashRounds(t, 1)
	c := newCluster(t, 1)
	h := newHistory(t, rng)
	c.through(h, rng, func() {})
	for range 2 {
		c.join(c.add(c.all[0].bucket(), nil))
	}
	for _, g := range c.all {
		g.kill()
	}

	c.all = c.all[1:]
	var addresses []string
	for _, g := range c.all {
		addresses = append(addresses, g.moveTo(freeAddress(t)))
	}
	if r := execute(t, nil, binary, slices.Concat(c.all[0].args, []string{"--cluster-peers", "gw2"})...); r.code == exitOK || !strings.Contains(r.stderr, `invalid address "gw2"`) {
		t.Errorf("an address without a port: exit %d: %s", r.code, r.stderr)
	}
	c.all[0].args = append(c.all[0].args, "--cluster-peers", strings.Join(addresses, ","))
	for _, g := range c.all {
		g.launch()
	}
	for _, g := range c.all {
		g.run("status", "--wait", "60s")
	}
	c.owner("crash")
	judge(t, c.opener(), h, oracle.KeepAcked)
	if events := c.all[0].run("cluster", "events"); strings.Contains(events, "writes_lost") {
		t.Errorf("lost writes are reported:\n%s", events)
	}
}

// The first of two nodes has the only vote, and serves the volume.
func TestDrainedNodeOfTwoIsSwitchedOff(t *testing.T) {
	t.Parallel()
	_, rng := crashRounds(t, 1)
	c := newCluster(t, 2)
	h := newHistory(t, rng)
	c.through(h, rng, func() {})
	first, second := c.all[0], c.all[1]
	address := first.args[slices.Index(first.args, "--cluster-listen")+1]
	first.run("cluster", "drain", address, "--wait", "3m")
	first.kill()
	second.run("cluster", "remove", address)
	c.owner("crash")
	judge(t, second.opener(crashTarget, 0), h, oracle.KeepAcked)
}
