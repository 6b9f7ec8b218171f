package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

// awaited returns what "isergate status --ready" waits for on a node, or "".
func awaited(n *SimNode) string {
	h, err := n.Client.Health(n.Site.W.T.Context())
	if err != nil {
		return err.Error()
	}
	return strings.Join(h.Readiness.Pending, "; ")
}

// awaitReady returns at the first moment at which the wait would end.
func awaitReady(n *SimNode) {
	n.Site.W.T.Helper()
	for end := time.Now().Add(3 * time.Minute); awaited(n) != ""; time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			n.Site.W.T.Fatalf("node %s still waits: %s", n.Name, awaited(n))
		}
	}
}

// The volume is new and the node in maintenance, so no warning is open at any time.
func TestRestartWaitsForCopiesAndPathsOnly(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, NewPlacedSite(w, "abc")
		ctx, n, host := t.Context(), s.Nodes[2], s.Disk.Session.Host
		connect := func(n *SimNode) {
			session, err := host.Login(n, IQN)
			NoError(t, err)
			NoError(t, ErrorOf(session.Attach(0)))
		}
		restart := func() {
			NoError(t, n.Stop())
			s.Disk.MustFill('b')
			if got := awaited(s.Nodes[0]); !strings.Contains(got, "node a3") {
				t.Fatalf("while the node is down: %q", got)
			}
			NoError(t, n.Start())
			s.Await("the node serves", func() bool { return n.Gateway().Parts.Member.Ready() == nil })
			if got := awaited(n); got == "" || s.Holds(n) {
				t.Fatalf("in sync: %t, and the node waits for %q", s.Holds(n), got)
			}
		}
		NoError(t, s.Client().StartMaintenance(ctx, n.Name, api.StartMaintenance{DurationSeconds: 3600}))
		restart()
		began := time.Now()
		if awaitReady(n); !s.Holds(n) || time.Since(began) > 30*time.Second {
			t.Fatalf("with a host that has one path, the wait took %v; in sync: %t", time.Since(began), s.Holds(n))
		}

		connect(s.Nodes[1])
		connect(n)
		restart()
		s.Await("only the path is missing", func() bool { return awaited(n) == "host "+host.Name+" has no working path through node a3" })
		if connect(n); awaited(n) != "" {
			t.Fatalf("the path is back: %s", awaited(n))
		}

		NoError(t, s.Client().EndMaintenance(ctx, n.Name))
		s.Link(s.Options.Bucket).Cut("")
		s.Disk.MustFill('c')
		ProblemBecomes(t, n.Gateway(), string(api.ProblemBucketUnreachable), true)
		if got := awaited(n); got != "" {
			t.Errorf("an unrelated problem delays the wait: %s", got)
		}
	})
}

func TestRestartAdviceKeepsTheQuorum(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, NewPlacedSite(w, "abc")
		first, last := s.Nodes[0], s.Nodes[2]
		want := func(nodes, step string) {
			t.Helper()
			p := ProblemOf(t, first.Gateway(), api.ProblemRestartPending)
			if p == nil || !strings.Contains(p.Summary, " of "+nodes+" is") || !strings.Contains(p.Advice(), step) ||
				strings.Contains(p.Advice(), "systemctl") != strings.Contains(step, "maintain") {
				c, _ := first.Client.Cluster(t.Context())
				t.Fatalf("want %s and %q: %+v\n%+v", nodes, step, p, c)
			}
		}
		s.MustChange(Setting("bucket.requests=16"))
		time.Sleep(15 * time.Second) // until the problem is recorded
		want("nodes a1, a2 and a3", "cluster maintain a1 && systemctl restart isergate")

		last.Crash() // it still holds its lease
		want("nodes a1 and a2", "Stop no node now")
		time.Sleep(10 * time.Second)
		want("nodes a1 and a2", "Stop no node now")
		NoError(t, last.Start())
		awaitReady(last)
		want("nodes a1 and a2", "cluster maintain a1")

		s.MustChange(Setting("bucket.requests=32"))
		time.Sleep(15 * time.Second)
		for _, n := range s.Nodes[:2] {
			NoError(t, n.Stop())
			NoError(t, n.Start())
			awaitReady(n)
		}
		want("node a3", "cluster maintain a3")
		last.Crash()
		time.Sleep(10 * time.Second)
		want("node a3", "Bring node a3 back")
	})
}

// The site's S3 key changes between "isergate init" and the node's first start.
func TestReplacementJoinsWithARevokedKey(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, NewPlacedSite(w, "abc")
		n := s.Nodes[2]
		n.Wipe()
		NoError(t, RetrySimulated(func() error { return n.InitToReplace(s.Nodes[0], n.Name) }))
		s.MustChange(S3Key("new"))
		time.Sleep(time.Second) // for requests in flight
		w.DeniesKey.Store(new(func(id string, _ SimStore, _ objectstore.Op) bool { return id != "new" }))
		NoError(t, n.Start())
		began := time.Now()
		for ; awaited(n) != "" && time.Since(began) < time.Minute; time.Sleep(20 * time.Millisecond) {
			h, _ := n.Client.Health(t.Context()) // the node restarts once
			if text := fmt.Sprint(h.Problems); strings.Contains(text, string(api.ProblemNoQuorum)) {
				t.Fatalf("%v after its start, the joining node reports %s", time.Since(began), text)
			}
		}
		NoError(t, n.Whole())
		NoError(t, s.Redundant())
		NoError(t, s.Move(n))
		s.Disk.MustHoldAt(n, 'a')
	})
}
