package volumes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	iscsiclient "github.com/isergate/isergate/iser/initiator"
)

// transportScene is a cluster of three nodes, and the host db1 with one disk.
type transportScene struct {
	*WorldSite
	disk     api.Attachment
	sessions [3]*SimSession
}

func newTransportScene(w *SimWorld, configure func(*config.Config)) *transportScene {
	s := &transportScene{WorldSite: w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3, Configure: configure})}
	addTransportHosts(w.T, s.Client(), "")
	s.disk = attachWith(w.T, s.Client(), "d", "db1", "")
	return s
}

// logIn gives the host a path to each of the nodes, in place of the one that it has.
func (s *transportScene) logIn(transport string, nodes ...int) {
	host := s.W.NewHost(Initiator)
	host.Chap = &iscsiclient.CHAP{User: s.disk.CHAP.User, Secret: s.disk.CHAP.Secret}
	if transport == config.TransportISER {
		host.ISER = new(iscsiclient.ISER)
	}
	for _, i := range nodes {
		if s.sessions[i] != nil {
			s.sessions[i].Close()
		}
		session, err := host.Login(s.Nodes[i], s.disk.Target)
		NoError(s.W.T, err)
		NoError(s.W.T, ErrorOf(session.Attach(int(s.disk.LUN))))
		s.sessions[i] = session
	}
}

// wantAfter waits, and compares the problems of hosts with their commands.
func (s *transportScene) wantAfter(d time.Duration, want ...string) {
	t := s.W.T
	t.Helper()
	time.Sleep(d)
	h, err := s.Nodes[0].Client.Health(t.Context())
	NoError(t, err)
	var got []string
	for _, p := range h.Problems {
		if len(p.Hosts) > 0 {
			got = append(got, fmt.Sprintf("%s: %s %s", p.Code, p.Summary, p.Command))
		}
	}
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Fatalf("got %q, want %q", got, want)
	}
}

func TestWrongTransportIsReported(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, newTransportScene(w, servingBoth)
		ctx, c := t.Context(), s.Nodes[0].Client
		s.logIn("iser", 0, 1)
		s.logIn("tcp", 2)
		s.wantAfter(30 * time.Second)
		fallback := "wrong_transport: Host db1 uses TCP instead of iSER with node a3. isergate host connect db1 --transport iser | ssh root@db1 sh"
		s.wantAfter(70*time.Second, fallback)

		// The problem outlasts the restart of that node, and a new login over TCP.
		s.Nodes[2].Crash()
		s.wantAfter(20*time.Second, fallback)
		NoError(t, s.Nodes[2].Start())
		s.wantAfter(15*time.Second, fallback)
		s.logIn("tcp", 2)
		s.wantAfter(5*time.Second, fallback)
		s.logIn("iser", 2)
		s.wantAfter(40 * time.Second)

		// A move that follows the new choice soon opens nothing. A path that it leaves behind does.
		NoError(t, ErrorOf(c.ChangeHost(ctx, "db1", api.ChangeHost{Transport: "tcp"})))
		s.wantAfter(20 * time.Second)
		s.logIn("tcp", 0, 1)
		s.wantAfter(20 * time.Second)
		s.wantAfter(40*time.Second, "wrong_transport: Host db1 uses iSER instead of TCP with node a3. isergate host connect db1 | ssh root@db1 sh")

		// That path is enough for the maintenance of another node.
		s.sessions[1].Close()
		status, err := c.Cluster(ctx)
		NoError(t, err)
		for _, n := range status.Nodes {
			if n.CutsOff != nil {
				t.Errorf("node %s would cut off %s", n.Name, n.CutsOff)
			}
		}
	})
}

func TestSiteWithOnlyISERPortals(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, newTransportScene(w, servingOnly(config.TransportISER))
		ctx, c := t.Context(), s.Nodes[0].Client
		s.logIn("iser", 0)
		s.wantAfter(70*time.Second,
			"single_path: Host db1 has no session with nodes a2 and a3, which leaves one path. isergate host connect db1 --transport iser | ssh root@db1 sh")
		s.logIn("iser", 1, 2)
		s.wantAfter(time.Second)
		NoError(t, c.StartMaintenance(ctx, "a1", api.StartMaintenance{DurationSeconds: 3600}))
		time.Sleep(20 * time.Second)
		status, err := c.Cluster(ctx)
		NoError(t, err)
		for _, n := range status.Nodes {
			if n.MaintenancePending != "" {
				t.Errorf("node %s waits: %s", n.Name, n.MaintenancePending)
			}
		}
	})
}
