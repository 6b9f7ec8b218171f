package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
)

// runInitSite is runSlowSite with the lease that init writes. The third node may be a witness.
func runInitSite(t *testing.T, witness bool, test func(*testing.T, slowSite)) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := slowSite{WorldSite: w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3, Configure: func(c *config.Config) {
			c.Cluster.Lease, c.Cluster.Witness = config.RecommendedLease, witness && c.Name == "a3"
		}})}
		s.disk = WorldDisk(s.Nodes[0], api.CreateVolume{Ack: "quorum"})
		NoError(w.T, RetrySimulated(s.Redundant))
		NoError(w.T, s.disk.Session.Reconnect(s.Nodes[1]))
		s.disk.MustFill('a')
		test(w.T, s)
	})
}

// intermittent is a fault that is on for a time, and then off for a time.
type intermittent struct {
	set     func(n *SimNode, on bool)
	on, off time.Duration
}

func freezeLink(n *SimNode, on bool) { n.Net.Freeze(on) }

var (
	// TCP waits 200 ms before it repeats the last packet of an exchange.
	lossyLink    = intermittent{freezeLink, 400 * time.Millisecond, 430 * time.Millisecond}
	flappingLink = intermittent{freezeLink, 3 * time.Second, 12 * time.Second}
	stallingDisk = intermittent{func(n *SimNode, on bool) {
		if n.SyncDelay.Store(0); on {
			n.SyncDelay.Store(int64(300 * time.Millisecond))
		}
	}, time.Second, 2 * time.Second}
)

// start repeats the fault on some nodes at once, until stop is called.
func (f intermittent) start(nodes ...*SimNode) (stop func()) {
	done, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for {
			for _, n := range nodes {
				f.set(n, true)
			}
			time.Sleep(f.on)
			for _, n := range nodes {
				f.set(n, false)
			}
			select {
			case <-done:
				return
			case <-time.After(f.off):
			}
		}
	}()
	return func() {
		close(done)
		<-ended
	}
}

func (s slowSite) slowReason(n *SimNode) string {
	return s.Nodes[1].Gateway().Parts.Member.Raft.Slow()[n.Gateway().Parts.Member.Raft.ID()]
}

func TestIntermittentFaultIsAvoided(t *testing.T) {
	testtier.SlowUnderRace(t)
	for name, c := range map[string]struct {
		fault     intermittent
		node      int // the first one is the owner and the leader
		reason    string
		byDefault bool
	}{
		"replica's lossy link":    {lossyLink, 2, "network stalled", false},
		"owner's lossy link":      {lossyLink, 0, "network stalled", false},
		"replica's flapping link": {flappingLink, 2, "times in", false},
		"owner's flapping link":   {flappingLink, 0, "times in", true},
		"replica's stalling disk": {stallingDisk, 2, "disk stalled", false},
		"owner's stalling disk":   {stallingDisk, 0, "disk stalled", false},
	} {
		t.Run(name, func(t *testing.T) {
			if !c.byDefault {
				testtier.System.Only(t)
			}
			runInitSite(t, false, func(t *testing.T, s slowSite) {
				n := s.Nodes[c.node]
				stop := c.fault.start(n)
				if s.writeFor(55*time.Second) == 0 {
					t.Error("the fault delays no write")
				}
				if late := s.writeFor(30 * time.Second); late > 0 {
					t.Errorf("a write was still slow %v later", late)
				}
				stop()
				time.Sleep(5 * time.Second)
				s.expect(t, 2, n)
				raft := n.Gateway().Parts.Member.Raft
				if now := rolesAt(n); now.owner == raft.ID() || now.leader == raft.ID() || !strings.Contains(s.slowReason(n), c.reason) {
					t.Errorf("the node is slow because %q, and the roles are %+v", s.slowReason(n), now)
				}
				t.Log(s.slowReason(n))
				time.Sleep(45 * time.Second)
				s.expect(t, 3)
			})
		})
	}
}

func TestIntermittentFaultOfAllNodesBlamesNone(t *testing.T) {
	testtier.System.Only(t)
	for name, fault := range map[string]intermittent{"lossy": lossyLink, "flapping": flappingLink, "disks": stallingDisk} {
		t.Run(name, func(t *testing.T) {
			runInitSite(t, false, func(t *testing.T, s slowSite) {
				stop := fault.start(s.Nodes...)
				s.writeFor(2 * time.Minute)
				stop()
				s.expectNoVerdictSoFar(t)
			})
		})
	}
}

func (s slowSite) expectNoVerdictSoFar(t *testing.T) {
	t.Helper()
	if logs := s.W.Logs(); strings.Contains(logs, "serves worse than its peers") {
		t.Errorf("a node got a verdict\n%s", logs)
	}
}

// The second node sees all of its links fail, again and again.
func TestRepeatedRestartsGiveNoVerdict(t *testing.T) {
	testtier.System.Only(t)
	runInitSite(t, false, func(t *testing.T, s slowSite) {
		for range 4 {
			for _, n := range []*SimNode{s.Nodes[0], s.Nodes[2]} {
				n.Crash()
				time.Sleep(4 * time.Second)
				NoError(t, n.Start())
				time.Sleep(4 * time.Second)
			}
		}
		s.expectNoVerdictSoFar(t)
		if outages := lapseEvents(t, s.Nodes[0], "site_outage"); len(outages) > 0 {
			t.Errorf("a restart is an outage: %q", outages)
		}
	})
}

// With a witness, the suspect server is the only one left when the other fails.
func TestLossyServerReturnsWhenNeeded(t *testing.T) {
	testtier.System.Only(t)
	runInitSite(t, true, func(t *testing.T, s slowSite) {
		s.Link(s.Options.Bucket).Cut("") // only replication keeps the writes
		defer lossyLink.start(s.Nodes[1])()
		s.writeFor(time.Minute)
		if c := s.Nodes[0].Gateway().Parts.Member.Raft.State().Configurations[0]; len(c.InSync) != 2 || s.slowReason(s.Nodes[1]) == "" {
			t.Fatalf("%d replicas are in sync, and the server is slow because %q", len(c.InSync), s.slowReason(s.Nodes[1]))
		}
		s.disk.MustFill('c')
		s.Nodes[0].Crash()
		time.Sleep(30 * time.Second)
		s.disk.MustHoldAt(s.Nodes[1], 'c')
		s.disk.MustFill('d')
	})
}
