package e2e

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestMaintenanceWithAWitness(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2)
	first, second := c.all[0], c.all[1]
	var s api.Status
	second.json(&s, "status")
	first.fails(exitFailed, "do not stop", "cluster", "maintain", s.Node, "--wait", "1s")
	first.run("cluster", "resume", s.Node)

	c.join(c.add(first.bucket(), nil, func(g *gatewayProcess) { g.args = append(g.args, "--cluster-witness") }))
	c.until("the volume moves", func() bool { return c.all[2].try("volume", "move", "crash", s.Node).code == exitOK })
	first.run("cluster", "maintain", s.Node, "--for", "2h", "--wait", "3m")
	second.kill()
	wantWords(t, first.run("cluster", "list"), "witness", "planned maintenance until")
	c.until("a planned absence is healthy", func() bool { return first.try("status", "--check").code == exitOK })
	first.run("volume", "release", "crash")
}
