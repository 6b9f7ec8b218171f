package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
)

const simSlowness = int64(200 * time.Millisecond)

// slowSite is three nodes with one volume. The first node starts as its owner and as the leader.
type slowSite struct {
	*WorldSite
	disk *SimDisk
}

func runSlowSite(t *testing.T, test func(*testing.T, slowSite)) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := slowSite{WorldSite: w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3})}
		s.disk = WorldDisk(s.Nodes[0], api.CreateVolume{Ack: "quorum"})
		time.Sleep(20 * time.Second)
		NoError(w.T, s.disk.Session.Reconnect(s.Nodes[1]))
		s.disk.MustFill('a')
		defer func() {
			for _, n := range s.Nodes {
				n.SyncDelay.Store(0)
				n.Net.Delay.Store(0)
			}
			time.Sleep(time.Second)
		}()
		test(w.T, s)
	})
}

// writeFor writes once a second, and returns when the last slow write ended.
func (s slowSite) writeFor(d time.Duration) (slowUntil time.Duration) {
	for began := time.Now(); time.Since(began) < d; time.Sleep(time.Second) {
		sent := time.Now()
		if s.disk.MustFill('b'); time.Since(sent) > 10*time.Millisecond {
			slowUntil = time.Since(began)
		}
	}
	return slowUntil
}

// expect checks the number of in-sync replicas, and that the given nodes are the only problems.
func (s slowSite) expect(t *testing.T, inSync int, slow ...*SimNode) {
	t.Helper()
	var got, want []string
	for _, n := range slow {
		want = append(want, "node_slow:"+n.Gateway().Parts.Member.Raft.ID().String())
	}
	health, err := s.Nodes[1].Client.Health(t.Context())
	NoError(t, err)
	for _, p := range health.Problems {
		if p.Code != api.ProblemSinglePath { // the test's host has one session
			got = append(got, p.ID)
		}
	}
	c := s.Nodes[1].Gateway().Parts.Member.Raft.State().Configurations[0]
	if !slices.Equal(got, want) || len(c.InSync) != inSync {
		t.Fatalf("problems %q and %d in sync, want %q and %d\n%s", got, len(c.InSync), want, inSync, s.W.Logs())
	}
}

func TestSlowNodeIsAvoided(t *testing.T) {
	testtier.SlowUnderRace(t)
	for name, c := range map[string]struct {
		node int
		link bool
	}{"replica's disk": {2, false}, "replica's link": {2, true}, "owner's disk": {0, false}, "owner's link": {0, true}} {
		t.Run(name, func(t *testing.T) {
			if name != "owner's disk" {
				testtier.System.Only(t)
			}
			runSlowSite(t, func(t *testing.T, s slowSite) {
				n := s.Nodes[c.node]
				delay, raft := &n.SyncDelay, n.Gateway().Parts.Member.Raft
				if c.link {
					delay = &n.Net.Delay
				}
				delay.Store(simSlowness)
				took := s.writeFor(40 * time.Second)
				if t.Logf("writes were slow for %v", took); took == 0 || took > 30*time.Second {
					t.Error("want slow writes, for at most 30 s")
				}
				version := raft.State().Configurations[0].Version
				if s.writeFor(time.Minute) > 0 || raft.State().Configurations[0].Version != version {
					t.Error("the volume does not stay away from the slow node")
				}
				if raft.Status().Leader == raft.ID() {
					t.Error("the slow node is the leader")
				}
				s.expect(t, 2, n)
				delay.Store(0)
				time.Sleep(90 * time.Second)
				s.expect(t, 3)
			})
		})
	}
}

func TestSlowNodeReturnsWhenNeeded(t *testing.T) {
	runSlowSite(t, func(t *testing.T, s slowSite) {
		s.Link(s.Options.Bucket).Cut("") // only replication keeps the writes
		s.Nodes[2].SyncDelay.Store(simSlowness)
		s.writeFor(30 * time.Second)
		s.Nodes[0].Crash()
		time.Sleep(20 * time.Second)
		s.disk.MustHoldAt(s.Nodes[1], 'b')
		if s.writeFor(10*time.Second) < 8*time.Second {
			t.Error("writes do not wait for the second copy")
		}
	})
}

func TestSlowNodesAreNotBlamedIfAllAre(t *testing.T) {
	testtier.SlowUnderRace(t)
	runSlowSite(t, func(t *testing.T, s slowSite) {
		for _, n := range s.Nodes {
			n.SyncDelay.Store(simSlowness)
		}
		s.writeFor(45 * time.Second)
		s.expect(t, 3)
	})
}

// Simulated time has no shortage of CPU, so the test alters what the node reports.
func TestStarvedNodeIsAvoided(t *testing.T) {
	runSlowSite(t, func(t *testing.T, s slowSite) {
		n := s.Nodes[0]
		raft := n.Gateway().Parts.Member.Raft
		raft.Measure(func(r *cluster.Report) {
			r.Latency.Scheduling = cluster.Quartiles{Low: 80 * time.Millisecond, High: 200 * time.Millisecond}
		})
		s.writeFor(10 * time.Second)
		s.expect(t, 2, n)
		if now := rolesAt(n); now.owner == raft.ID() || now.leader == raft.ID() || !strings.Contains(raft.Slow()[raft.ID()], "CPU") {
			t.Errorf("the node is slow because %q, and the roles are %+v", raft.Slow()[raft.ID()], now)
		}
	})
}
