package gateway

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// A host misses the return of a server, and the operator goes on to the next one.
func TestRollingRebootKeepsAPath(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, s := w.t, newPlacedSite(w, "abw")
		ctx, first, second := t.Context(), s.nodes[0], s.nodes[1]
		c, host := s.nodes[2].client, s.disk.session.host
		noError(t, errorOf(c.AddHost(ctx, "db1", api.AddHost{Initiator: host.name})))
		connect := func(n *simNode) {
			session, err := host.login(n, iqn)
			noError(t, err)
			noError(t, errorOf(session.attach(0)))
		}
		maintain := func(n *simNode) {
			noError(t, c.StartMaintenance(ctx, n.name, api.StartMaintenance{DurationSeconds: 3600}))
		}
		notices := func() (text string) {
			h, err := c.Health(ctx)
			noError(t, err)
			for _, p := range h.Problems {
				if len(p.Hosts) > 0 {
					text += p.Summary
				}
			}
			return text
		}
		wantPaths := func(want string) {
			t.Helper()
			hosts, err := c.Hosts(ctx)
			noError(t, err)
			var got []string
			for _, p := range hosts[0].Paths {
				got = append(got, p.NodeName+" "+p.State)
			}
			if fmt.Sprint(got) != want {
				t.Errorf("got paths %s, want %s", got, want)
			}
		}

		connect(second)
		maintain(first)
		s.await("the first node can be stopped", func() bool { return s.listed(first).MaintenancePending == "" })
		noError(t, first.stop())
		time.Sleep(70 * time.Second)
		if wantPaths("[a1 node down a2 up]"); notices() != "" {
			t.Errorf("a host is blamed for a node that is down: %s", notices())
		}
		noError(t, first.start())
		noError(t, c.EndMaintenance(ctx, first.name))
		s.awaitSettled()
		if wantPaths("[a1 missing a2 up]"); notices() != "" {
			t.Errorf("the host has had no time to log in: %s", notices())
		}

		maintain(second)
		s.await("only the host needs the second node", func() bool {
			return s.listed(second).MaintenancePending == "host db1 has no working path through another node"
		})
		o, err := c.Overview(ctx)
		noError(t, err)
		cutsOff := slices.ContainsFunc(o.Nodes, func(n api.NodeOverview) bool {
			return n.Name == second.name && slices.Equal(n.CutsOff, []string{"db1"})
		})
		if !cutsOff || !strings.HasSuffix(o.Survives.Text, "The loss of node a2 would cut off host db1.") {
			t.Errorf("%+v\n%+v", o.Nodes, o.Survives)
		}
		time.Sleep(65 * time.Second)
		if got := notices(); got != "Host db1 has no session with node a1, which leaves one path." {
			t.Errorf("got %q", got)
		}

		connect(first)
		wantPaths("[a1 up a2 up]")
		if pending := s.listed(second).MaintenancePending; pending != "" || notices() != "" {
			t.Errorf("with both paths: %q and %q", pending, notices())
		}
	})
}
