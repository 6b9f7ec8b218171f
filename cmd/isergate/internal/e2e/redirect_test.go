package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
)

// An initiator without multipath logs in at a portal that redirects, by any node, and has its session with the one that serves the volume; also when that is another
// one than before. Discovery there names that portal alone, and elsewhere all others.
func TestRedirectingPortals(t *testing.T) {
	t.Parallel()
	redirecting := map[*gatewayProcess]string{}
	c := startNodes(t, "file://"+t.TempDir(), 3, nil, longLease, func(g *gatewayProcess) {
		redirecting[g] = freeAddress(t)
		g.args = append(g.args, "--portal", redirecting[g]+",redirect=owner")
	})
	c.create()
	ctx := t.Context()
	for _, tr := range []transport{overTCP, overISER} {
		owner := c.owner("crash")
		var is api.Status
		owner.get(&is, "/v1/status")
		c.until("each node knows the owner", func() bool {
			return !slices.ContainsFunc(c.all, func(g *gatewayProcess) bool {
				var s api.Cluster
				g.json(&s, "cluster", "list")
				return !slices.ContainsFunc(s.Nodes, func(n api.ClusterNode) bool { return n.ID == is.Node && n.Alive && n.Owns == 1 })
			})
		})
		for _, g := range c.all {
			o := g.options(tr, "iqn.2026-11.com.example:single", crashTarget)
			o.Portal = redirecting[g]
			for portal, others := range map[string]int{o.Portal: 0, g.portal: 2} {
				found, err := initiator.Discover(ctx, portal, g.options(overTCP, o.InitiatorName, ""))
				if err != nil || len(found) != 1 || len(found[0].Portals) != 1+others || found[0].Portals[0].Address != portal {
					t.Errorf("discovery at %s: %+v, %v", portal, found, err)
				}
			}
			s, err := initiator.Dial(ctx, o)
			if err != nil {
				t.Fatal(err)
			}
			owner.awaitSessions(1)
			if err := s.Close(); err != nil {
				t.Error(err)
			}
			owner.awaitSessions(0)
		}
		owner.run("cluster", "drain", is.Node)
		c.until("another node serves the volume", func() bool { return c.owner("crash") != owner })
	}
}

// Linux's own initiator logs in at a portal that redirects, over TCP and iSER, and has its session with the owner of the volume. When that is killed it comes to the next one by
// the same portal, and its disk and its data are still there. With ISERGATE_LAB=1.
func TestLinuxRedirected(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	guest := bootGuest(t, lab.Options{})
	redirecting := map[*gatewayProcess]string{}
	c := startNodes(t, "file://"+t.TempDir(), 3, nil, func(g *gatewayProcess) {
		// The guest's siw drops the connection when a CRC spans two segments: see iser/lab/DESIGN.md.
		if err := os.WriteFile(filepath.Join(g.dir, "isergate.yaml"), []byte(smallCache+"iser:\n  no_crc: true\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		at := slices.Index(g.args, "--portal") + 1
		g.args[at] += ",advertise=" + labtest.Portal(t, g.args[at])
		redirecting[g] = freeAddress(t)
		g.args = append(g.args, "--portal", redirecting[g]+",redirect=owner")
	})
	c.create()
	guest.Run("rnic; initiator")
	for _, transport := range []string{"tcp", "iser"} {
		owner := c.owner("crash")
		other := c.all[(slices.Index(c.all, owner)+1)%3]
		l := &linux{guest, t, &gatewayProcess{portal: redirecting[other]}}
		script := func(s string) string { return strings.ReplaceAll(l.script(transport, s), linuxTarget, crashTarget) }
		guest.Run(script("enter"))
		owner.awaitSessions(1)
		fio := guest.Start(script("verified $(disk $transport $target) --rw=randrw --bs=64k --size=12m --iodepth=8 --name=x --time_based --runtime=40"))
		before := owner.show("crash").Watermarks.Acked.LSN
		c.until("it writes", func() bool { return owner.show("crash").Watermarks.Acked.LSN > before+100 })
		owner.kill()
		next := c.owner("crash")
		next.awaitSessions(1)
		t.Log(fio.Wait())
		guest.Run(script("timeout 60 iscsiadm -m node -u; iscsiadm -m node -o delete"))
		owner.start()
		c.inSync("crash", 3)
	}
}
