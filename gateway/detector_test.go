package gateway

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/testtier"
)

// failoverSite has three nodes, and a volume on each. Hosts reach all volumes through the second node.
type failoverSite struct {
	slowSite
	disks []*simDisk // by the index of the first owner
}

// runFailoverSite makes one node the leader, and calls test at a random point between renewals.
func runFailoverSite(t *testing.T, seed uint64, lease time.Duration, leader int, test func(*testing.T, failoverSite)) {
	runWorld(t, seed, func(w *simWorld) {
		t, ctx := w.t, w.t.Context()
		var s failoverSite
		s.worldSite = w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 3, configure: func(c *config.Config) { c.Cluster.Lease = lease }})
		for i, n := range s.nodes {
			noError(t, errorOf(n.client.CreateVolume(ctx, api.CreateVolume{Name: n.name, SizeBytes: 1 << 20, Target: iqn, LUN: &i, Ack: "quorum"})))
		}
		noError(t, retrySimulated(s.redundant))
		session, err := w.newHost(initiator).login(s.nodes[1], iqn)
		noError(t, err)
		for i, n := range s.nodes {
			d, err := session.attach(i)
			noError(t, err)
			s.disks = append(s.disks, d)
			if owner, _ := s.ownerAndOther(n.name); owner != n {
				t.Fatalf("%s owns the volume of %s", owner.name, n.name)
			}
		}
		raft := s.nodes[leader].gateway().member.Raft
		noError(t, raft.Transfer(ctx, raft.ID()))
		s.slowDown(time.Millisecond)
		time.Sleep(time.Second + time.Duration(w.draw("onset")%uint64(lease)))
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
				err := d.write(0, block, true)
				longest[i] = max(longest[i], time.Since(began))
				if got, readErr := d.read(0, len(block)); err != nil || readErr != nil || got[0] != block[0] {
					s.w.t.Errorf("volume %d: wrote %d (%v), read %d (%v)\n%s", i, block[0], err, got[0], readErr, s.w.logs())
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
	freeze := func(n *simNode) { n.net.Freeze(true) }
	restart := func(n *simNode) {
		n.kill()
		time.Sleep(100 * time.Millisecond) // RestartSec
		noError(n.site.w.t, n.start())
	}
	first, last := testtier.Seeds(t, 1, 1, 50)
	for _, c := range []struct {
		name               string
		fault              func(*simNode)
		leader             int // the victim is node 0
		lease, own, others time.Duration
	}{
		{"frozen", freeze, 2, config.InitLease, 2 * time.Second, time.Second},
		{"frozen leader", freeze, 0, config.InitLease, 2 * time.Second, time.Second},
		{"killed", (*simNode).kill, 2, config.InitLease, 1500 * time.Millisecond, time.Second},
		{"killed leader", (*simNode).kill, 0, config.InitLease, 1500 * time.Millisecond, time.Second},
		{"restarted leader", restart, 0, config.InitLease, 1500 * time.Millisecond, time.Second},
		{"restarted with a long lease", restart, 2, config.MaxLease, 1500 * time.Millisecond, time.Second},
	} {
		for seed := first; seed <= last; seed++ {
			t.Run(fmt.Sprintf("%s/seed=%d", c.name, seed), func(t *testing.T) {
				runFailoverSite(t, uint64(seed), c.lease, c.leader, func(t *testing.T, s failoverSite) {
					defer s.nodes[0].net.Freeze(false)
					p := s.pauses(func() {
						c.fault(s.nodes[0])
						time.Sleep(2 * time.Second)
					})
					t.Logf("pauses: %.2f s; %.2f s", p[0].Seconds(), max(p[1], p[2]).Seconds())
					if p[0] > c.own || max(p[1], p[2]) > c.others {
						t.Errorf("want at most %v for the victim's volume, and %v for the others\n%s", c.own, c.others, s.w.logs())
					}
					for i, n := range s.nodes {
						v, err := s.nodes[1].client.Volume(t.Context(), n.name)
						noError(t, err)
						if stayed := n.running() && v.Owner == n.gateway().fleet.Self.String(); stayed != (i > 0) {
							t.Errorf("%s still owns its volume: %t\n%s", n.name, stayed, s.w.logs())
						}
					}
				})
			})
		}
	}
}

// Each of these faults outlasts the lease, but no node is silent while the others work.
func TestShortLeaseToleratesSlowness(t *testing.T) {
	runFailoverSite(t, 1, config.InitLease, 2, func(t *testing.T, s failoverSite) {
		for _, fault := range []struct {
			name string
			set  func(on bool)
		}{
			{"one journal stalls", func(on bool) { s.nodes[0].syncDelay.Store(int64(either(on, 2*time.Second, 0))) }},
			{"the network stalls", func(on bool) { s.nodes[0].net.Freeze(on); s.nodes[1].net.Freeze(on) }},
			{"all disks stall", func(on bool) { s.slowDown(either(on, 2*time.Second, 0)) }},
		} {
			raft := s.nodes[1].gateway().member.Raft
			before := raft.State().Configurations
			s.pauses(func() {
				fault.set(true)
				time.Sleep(1500 * time.Millisecond)
				fault.set(false)
				time.Sleep(3 * time.Second)
			})
			for i, c := range raft.State().Configurations {
				if c.Version != before[i].Version || strings.Contains(s.w.logs(), "lease has expired") {
					t.Fatalf("%s: %+v became %+v\n%s", fault.name, before[i], c, s.w.logs())
				}
			}
		}
	})
}
