package volumes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// A host misses the return of a server, and the operator goes on to the next one.
func TestRollingRebootKeepsAPath(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, NewPlacedSite(w, "abw")
		ctx, first, second := t.Context(), s.Nodes[0], s.Nodes[1]
		c, host := s.Nodes[2].Client, s.Disk.Session.Host
		NoError(t, ErrorOf(c.AddHost(ctx, "db1", api.AddHost{Initiator: host.Name})))
		connect := func(n *SimNode) {
			session, err := host.Login(n, IQN)
			NoError(t, err)
			NoError(t, ErrorOf(session.Attach(0)))
		}
		maintain := func(n *SimNode) {
			NoError(t, c.StartMaintenance(ctx, n.Name, api.StartMaintenance{DurationSeconds: 3600}))
		}
		notices := func() (text string) {
			h, err := c.Health(ctx)
			NoError(t, err)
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
			NoError(t, err)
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
		s.Await("the first node can be stopped", func() bool { return s.Listed(first).MaintenancePending == "" })
		NoError(t, first.Stop())
		time.Sleep(70 * time.Second)
		if wantPaths("[a1 node down a2 up]"); notices() != "" {
			t.Errorf("a host is blamed for a node that is down: %s", notices())
		}
		NoError(t, first.Start())
		NoError(t, c.EndMaintenance(ctx, first.Name))
		s.AwaitSettled()
		if wantPaths("[a1 missing a2 up]"); notices() != "" {
			t.Errorf("the host has had no time to log in: %s", notices())
		}

		maintain(second)
		s.Await("only the host needs the second node", func() bool {
			return s.Listed(second).MaintenancePending == "host db1 has no working path through another node"
		})
		o, err := c.Overview(ctx)
		NoError(t, err)
		cutsOff := slices.ContainsFunc(o.Nodes, func(n api.NodeOverview) bool {
			return n.Name == second.Name && slices.Equal(n.CutsOff, []string{"db1"})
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
		if pending := s.Listed(second).MaintenancePending; pending != "" || notices() != "" {
			t.Errorf("with both paths: %q and %q", pending, notices())
		}
	})
}
