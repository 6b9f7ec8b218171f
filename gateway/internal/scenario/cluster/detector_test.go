package cluster

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
)

// failoverSite has three nodes, and a volume on each. Hosts reach all volumes through the second node.
type failoverSite struct {
	slowSite
	disks []*SimDisk // by the index of the first owner
}

// runFailoverSite makes one node the leader, and calls test at a random point between renewals.
func runFailoverSite(t *testing.T, seed uint64, lease time.Duration, leader int, test func(*testing.T, failoverSite)) {
	RunWorld(t, seed, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		var s failoverSite
		s.WorldSite = w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3, Configure: func(c *config.Config) { c.Cluster.Lease = lease }})
		for i, n := range s.Nodes {
			NoError(t, ErrorOf(n.Client.CreateVolume(ctx, api.CreateVolume{Name: n.Name, SizeBytes: 1 << 20, Target: IQN, LUN: &i, Ack: "quorum"})))
		}
		NoError(t, RetrySimulated(s.Redundant))
		session, err := w.NewHost(Initiator).Login(s.Nodes[1], IQN)
		NoError(t, err)
		for i, n := range s.Nodes {
			d, err := session.Attach(i)
			NoError(t, err)
			s.disks = append(s.disks, d)
			if owner, _ := s.OwnerAndOther(n.Name); owner != n {
				t.Fatalf("%s owns the volume of %s", owner.Name, n.Name)
			}
		}
		raft := s.Nodes[leader].Gateway().Parts.Member.Raft
		NoError(t, raft.Transfer(ctx, raft.ID()))
		s.SlowDown(time.Millisecond)
		time.Sleep(time.Second + time.Duration(w.Draw("onset")%uint64(lease)))
		test(t, s)
	})
}

// pauses writes to all volumes while fault runs, and returns the longest write of each.
func (s failoverSite) pauses(fault func()) []time.Duration {
	longest, done := make([]time.Duration, len(s.disks)), make(chan struct{})
	var hosts sync.WaitGroup
	defer hosts.Wait()
	defer close(done)
	for i, d := range s.disks {
		hosts.Go(func() {
			for block := make([]byte, 4096); ; block[0]++ {
				began := time.Now()
				err := d.Write(0, block, true)
				longest[i] = max(longest[i], time.Since(began))
				if got, readErr := d.Read(0, len(block)); err != nil || readErr != nil || got[0] != block[0] {
					s.W.T.Errorf("volume %d: wrote %d (%v), read %d (%v)\n%s", i, block[0], err, got[0], readErr, s.W.Logs())
					return
				}
				select {
				case <-done:
					return
				case <-time.After(20 * time.Millisecond):
				}
			}
		})
	}
	time.Sleep(100 * time.Millisecond)
	fault()
	return longest
}

func TestFailoverPauses(t *testing.T) {
	freeze := func(n *SimNode) { n.Net.Freeze(true) }
	restart := func(n *SimNode) {
		// A renewal that is decided after the kill would keep the next process from ending the lease.
		raft := n.Gateway().Parts.Member.Raft
		for held := raft.Lease(); raft.Lease() == held; {
			time.Sleep(10 * time.Millisecond)
		}
		n.Kill()
		time.Sleep(100 * time.Millisecond) // RestartSec
		NoError(n.Site.W.T, n.Start())
	}
	first, last := testtier.Seeds(t, 1, 1, 50)
	for _, c := range []struct {
		name               string
		fault              func(*SimNode)
		leader             int // the victim is node 0
		lease, own, others time.Duration
	}{
		{"frozen", freeze, 2, config.MinLease, 2 * time.Second, time.Second},
		{"frozen leader", freeze, 0, config.MinLease, 2 * time.Second, time.Second},
		{"killed", (*SimNode).Kill, 2, config.MinLease, 1500 * time.Millisecond, time.Second},
		{"killed leader", (*SimNode).Kill, 0, config.MinLease, 1500 * time.Millisecond, time.Second},
		{"restarted leader", restart, 0, config.MinLease, 1500 * time.Millisecond, time.Second},
		{"frozen, with init's lease", freeze, 2, config.RecommendedLease, 3 * time.Second, 2 * time.Second},
		{"frozen leader, with init's lease", freeze, 0, config.RecommendedLease, 3 * time.Second, 2 * time.Second},
		{"restarted with a long lease", restart, 2, config.MaxLease, 1500 * time.Millisecond, time.Second},
	} {
		for seed := first; seed <= last; seed++ {
			t.Run(fmt.Sprintf("%s/seed=%d", c.name, seed), func(t *testing.T) {
				runFailoverSite(t, uint64(seed), c.lease, c.leader, func(t *testing.T, s failoverSite) {
					defer s.Nodes[0].Net.Freeze(false)
					p := s.pauses(func() {
						c.fault(s.Nodes[0])
						time.Sleep(max(2*time.Second, c.own))
					})
					t.Logf("pauses: %.2f s; %.2f s", p[0].Seconds(), max(p[1], p[2]).Seconds())
					if p[0] > c.own || max(p[1], p[2]) > c.others {
						t.Errorf("want at most %v for the victim's volume, and %v for the others\n%s", c.own, c.others, s.W.Logs())
					}
					for i, n := range s.Nodes {
						v, err := s.Nodes[1].Client.Volume(t.Context(), n.Name)
						NoError(t, err)
						if stayed := n.Running() && v.Owner == n.Gateway().Parts.Fleet.Self.String(); stayed != (i > 0) {
							t.Errorf("%s still owns its volume: %t\n%s", n.Name, stayed, s.W.Logs())
						}
					}
				})
			})
		}
	}
}

// A disk that was slow a moment ago must not lengthen the failover.
func TestFailoverAfterSlowSyncs(t *testing.T) {
	stall := func(length time.Duration, nodes ...*SimNode) {
		for _, n := range nodes {
			n.Stall(length)
		}
		time.Sleep(length + 4*time.Second)
	}
	failing := func(s failoverSite) {
		s.Nodes[0].SlowDown(900 * time.Millisecond)
		time.Sleep(6 * time.Second)
	}
	first, last := testtier.Seeds(t, 1, 1, 50)
	for _, c := range []struct {
		name   string
		leader int // the victim is node 0
		before func(failoverSite)
	}{
		{"the leader stalls", 2, func(s failoverSite) { stall(1500*time.Millisecond, s.Nodes[2]) }},
		{"the victim leads and is slow", 0, failing},
		{"the victim follows and is slow", 2, failing},
		{"all disks stall", 2, func(s failoverSite) { stall(3*time.Second, s.Nodes...) }},
	} {
		for seed := first; seed <= last; seed++ {
			t.Run(fmt.Sprintf("%s/seed=%d", c.name, seed), func(t *testing.T) {
				runFailoverSite(t, uint64(seed), config.RecommendedLease, c.leader, func(t *testing.T, s failoverSite) {
					defer s.Nodes[0].Net.Freeze(false)
					p := s.pauses(func() {
						c.before(s)
						s.Nodes[0].Net.Freeze(true)
						time.Sleep(4 * time.Second)
					})
					t.Logf("pauses: %.2f s; %.2f s", p[0].Seconds(), max(p[1], p[2]).Seconds())
					if slices.Max(p) > 6*time.Second {
						t.Errorf("want at most 6 s\n%s", s.W.Logs())
					}
				})
			})
		}
	}
}

// Each of these faults outlasts the lease, but no node is silent while the others work.
func TestShortLeaseToleratesSlowness(t *testing.T) {
	runFailoverSite(t, 1, config.MinLease, 2, func(t *testing.T, s failoverSite) {
		for _, fault := range []struct {
			name string
			set  func(on bool)
		}{
			{"one journal stalls", func(on bool) { s.Nodes[0].SyncDelay.Store(int64(Either(on, 2*time.Second, 0))) }},
			{"the network stalls", func(on bool) { s.Nodes[0].Net.Freeze(on); s.Nodes[1].Net.Freeze(on) }},
			{"all disks stall", func(on bool) { s.SlowDown(Either(on, 2*time.Second, 0)) }},
		} {
			raft := s.Nodes[1].Gateway().Parts.Member.Raft
			before := raft.State().Configurations
			s.pauses(func() {
				fault.set(true)
				time.Sleep(1500 * time.Millisecond)
				fault.set(false)
				time.Sleep(3 * time.Second)
			})
			for i, c := range raft.State().Configurations {
				if c.Version != before[i].Version || strings.Contains(s.W.Logs(), "lease has expired") {
					t.Fatalf("%s: %+v became %+v\n%s", fault.name, before[i], c, s.W.Logs())
				}
			}
		}
	})
}
