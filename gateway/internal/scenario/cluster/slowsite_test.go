package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
)

// roles is what must not change merely because all disks are slow.
type roles struct {
	leader, owner uuid.UUID
	term, version uint64 // of Raft, and of the volume's configuration
	inSync        int
}

func rolesAt(n *SimNode) roles {
	raft := n.Gateway().Parts.Member.Raft
	s := raft.State()
	if len(s.Configurations) == 0 {
		return roles{}
	}
	c := s.Configurations[0]
	return roles{raft.Status().Leader, c.Owner, s.Term, c.Version, len(c.InSync)}
}

func (s slowSite) node(id uuid.UUID) *SimNode {
	return s.Nodes[slices.IndexFunc(s.Nodes, func(n *SimNode) bool { return n.Running() && n.Gateway().Parts.Member.Raft.ID() == id })]
}

// staysPut writes and reads for a time. The running nodes must be ready throughout, and keep their roles.
func (s slowSite) staysPut(d time.Duration) {
	t := s.W.T
	t.Helper()
	nodes := Those(s.Nodes, (*SimNode).Running)
	want, done := rolesAt(nodes[0]), make(chan struct{})
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer close(done)
	watcher.Go(func() {
		for {
			for _, n := range nodes {
				g := n.Gateway()
				if got, unready := rolesAt(n), g.Parts.Unready(g.Parts.Member); got != want || unready != "" {
					t.Errorf("at %v, %s is unready (%q) or sees %+v, want %+v\n%s", time.Since(s.W.Began), n.Name, unready, got, want, s.W.Logs())
					return
				}
			}
			select {
			case <-done:
				return
			case <-time.After(250 * time.Millisecond):
			}
		}
	})
	for i, began := 0, time.Now(); time.Since(began) < d && !t.Failed(); i++ {
		s.disk.MustFill('c' + byte(i%20))
		s.disk.MustHoldAt(nodes[i%len(nodes)], 'c'+byte(i%20))
		time.Sleep(3 * time.Second)
	}
}

// awaitWrite returns how long it takes until a write through a node succeeds.
func (s slowSite) awaitWrite(n *SimNode, limit time.Duration) time.Duration {
	s.W.T.Helper()
	for began := time.Now(); ; time.Sleep(250 * time.Millisecond) {
		err := s.disk.Session.Reconnect(n)
		if err == nil {
			err = s.disk.Write(8192, make([]byte, 4096), true)
		}
		if took := time.Since(began); took > limit {
			s.W.T.Fatalf("no write within %v: %v\n%s", limit, err, s.W.Logs())
		} else if err == nil {
			return took
		}
	}
}

// startTogether starts the nodes at the same time, as after a power cut.
func (s slowSite) startTogether() {
	errs := make([]error, len(s.Nodes))
	var started sync.WaitGroup
	for i, n := range s.Nodes {
		started.Go(func() { errs[i] = n.Start() })
	}
	started.Wait()
	NoError(s.W.T, errors.Join(errs...))
}

func TestColdClusterServesOnSlowDisks(t *testing.T) {
	runSlowSite(t, func(t *testing.T, s slowSite) {
		s.Crash()
		s.SlowDown(time.Second)
		s.startTogether()
		t.Logf("the first write took %v", s.awaitWrite(s.Nodes[1], 90*time.Second))
		s.disk.MustHoldAt(s.Nodes[2], 'a')
		time.Sleep(20 * time.Second)
		s.staysPut(2 * time.Minute)
		s.expect(t, 3)
		NoError(t, ErrorOf(s.Client().CreateVolume(t.Context(), api.CreateVolume{Name: "w", SizeBytes: 1 << 20})))
	})
}

func TestClusterTurnsSlowAndBack(t *testing.T) {
	runSlowSite(t, func(t *testing.T, s slowSite) {
		time.AfterFunc(5*time.Second, func() { s.SlowDown(time.Second) })
		time.AfterFunc(50*time.Second, func() { s.SlowDown(0) })
		s.staysPut(100 * time.Second)
		s.expect(t, 3)
		s.Nodes[0].Crash()
		s.awaitWrite(s.Nodes[1], config.DefaultLease+time.Second) // as fast as before
	})
}

func TestNodeDiesOnSlowDisks(t *testing.T) {
	for _, victim := range []string{"leader and owner", "replica"} {
		t.Run(victim, func(t *testing.T) {
			if victim == "replica" {
				testtier.System.Only(t)
			}
			runSlowSite(t, func(t *testing.T, s slowSite) {
				s.SlowDown(time.Second)
				time.Sleep(30 * time.Second)
				s.disk.MustFill('b')
				s.Nodes[Either(victim == "replica", 2, 0)].Crash()
				t.Logf("writes paused for %v", s.awaitWrite(s.Nodes[1], 90*time.Second))
				s.disk.MustHoldAt(s.Nodes[1], 'b')
				time.Sleep(30 * time.Second)
				s.staysPut(time.Minute)
				if expired := strings.Count(s.W.Logs(), "a node's lease has expired"); expired != 1 {
					t.Errorf("%d leases have expired, want 1\n%s", expired, s.W.Logs())
				}
			})
		})
	}
}

// TestSlowDisksAtManyPaces varies the pace, the lease, and the moment at which the disks turn slow.
func TestSlowDisksAtManyPaces(t *testing.T) {
	testtier.System.Only(t)
	for seed := range uint64(4) {
		sync := []time.Duration{250, 400, 1000, 2000}[seed%4] * time.Millisecond
		lease := []time.Duration{config.DefaultLease, config.MinLease, config.MaxLease}[seed%3]
		t.Run(fmt.Sprintf("sync=%v,lease=%v", sync, lease), func(t *testing.T) {
			RunWorld(t, seed, func(w *SimWorld) {
				configure := func(c *config.Config) { c.Cluster.Lease = lease }
				s := slowSite{WorldSite: w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3, Configure: configure})}
				s.disk = WorldDisk(s.Nodes[0], api.CreateVolume{Ack: "quorum"})
				time.Sleep(20 * time.Second)
				time.AfterFunc(time.Duration(w.Draw("onset")%uint64(4*time.Second)), func() { s.SlowDown(sync) })
				s.staysPut(time.Minute)
				s.Crash()
				s.startTogether()
				w.T.Logf("the first write took %v", s.awaitWrite(s.Nodes[1], 10*time.Second+90*sync))
				time.Sleep(10*time.Second + 30*sync)
				s.staysPut(time.Minute)
				s.node(rolesAt(s.Nodes[0]).leader).Crash()
				w.T.Logf("writes paused for %v", s.awaitWrite(Those(s.Nodes, (*SimNode).Running)[0], 2*lease+90*sync))
			})
		})
	}
}

func TestClusterFormsAndRestartsOnSlowDisks(t *testing.T) {
	testtier.System.Only(t)
	RunWorld(t, 1, func(w *SimWorld) {
		t := w.T
		s := slowSite{WorldSite: w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first")})}
		s.AddNode()
		s.AddNode()
		s.SlowDown(time.Second)
		if err := s.Start(); err != nil {
			t.Fatalf("%v\n%s", err, w.Logs())
		}
		s.disk = WorldDisk(s.Nodes[0], api.CreateVolume{Ack: "quorum"})
		for i, n := range s.Nodes {
			time.Sleep(90 * time.Second)
			NoError(t, s.Redundant())
			began := time.Now()
			if err := n.Stop(); err != nil {
				t.Fatalf("%v\n%s", err, w.Logs())
			}
			t.Logf("%s stopped in %v, and a write then took %v", n.Name, time.Since(began), s.awaitWrite(s.Nodes[(i+1)%3], 45*time.Second))
			NoError(t, n.Start())
		}
		if strings.Contains(w.Logs(), "whose lease has expired") {
			t.Errorf("a volume was not handed over\n%s", w.Logs())
		}
	})
}

// Every entry passes the leader's disk, so a slow leader must not cost the other nodes their leases.
func TestSlowLeaderCostsNoOtherLease(t *testing.T) {
	testtier.System.Only(t)
	runSlowSite(t, func(t *testing.T, s slowSite) {
		s.Nodes[0].SlowDown(900 * time.Millisecond)
		for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(250 * time.Millisecond) {
			for _, n := range s.Nodes[1:] {
				if !n.Gateway().Parts.Member.Raft.Lease().Holds(time.Now()) {
					t.Fatalf("%s has no lease after %v\n%s", n.Name, time.Since(began), s.W.Logs())
				}
			}
		}
		if r := rolesAt(s.Nodes[1]); s.node(r.leader) == s.Nodes[0] || s.node(r.owner) == s.Nodes[0] {
			t.Errorf("the slow node still leads or serves\n%s", s.W.Logs())
		}
	})
}

// The journal's batches must grow with its syncs, or a moderate load queues for dozens of them.
func TestBusyVolumesKeepTheirCopiesOnSlowDisks(t *testing.T) {
	const delay, volumes = 400 * time.Millisecond, 12
	runSlowSite(t, func(t *testing.T, s slowSite) {
		var disks []*SimDisk
		for i := 1; i <= volumes; i++ {
			n := s.Nodes[i%len(s.Nodes)]
			request := api.CreateVolume{Name: fmt.Sprint("v", i), SizeBytes: 1 << 20, Ack: "quorum", Target: IQN, LUN: &i}
			NoError(t, ErrorOf(n.Client.CreateVolume(t.Context(), request)))
			session, err := s.W.NewHost(fmt.Sprint(Initiator, i)).Login(n, IQN)
			NoError(t, err)
			disk, err := session.Attach(i)
			NoError(t, err)
			disk.MustFill('a')
			disks = append(disks, disk)
		}
		time.Sleep(5 * time.Second)
		versions := func() (sum uint64) {
			for _, c := range s.Nodes[0].Gateway().Parts.Member.Raft.State().Configurations {
				sum += c.Version
			}
			return sum
		}
		before, longest := versions(), make([]time.Duration, volumes)
		s.SlowDown(delay)
		var writers sync.WaitGroup
		for i, disk := range disks {
			writers.Go(func() {
				for range 8 {
					began := time.Now()
					if err := disk.Write(0, bytes.Repeat([]byte{'b'}, 256<<10), true); err != nil {
						t.Error(err)
					}
					longest[i] = max(longest[i], time.Since(began))
				}
			})
		}
		writers.Wait()
		time.Sleep(10 * time.Second)
		if changes := versions() - before; changes != 0 || slices.Max(longest) > 6*delay {
			t.Errorf("the in-sync sets changed %d times, and a write took %v", changes, slices.Max(longest))
		}
	})
}
