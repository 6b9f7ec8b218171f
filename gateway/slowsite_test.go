package gateway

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
	"github.com/isergate/isergate/internal/testtier"
)

// roles is what must not change merely because all disks are slow.
type roles struct {
	leader, owner uuid.UUID
	term, version uint64 // of Raft, and of the volume's configuration
	inSync        int
}

func rolesAt(n *simNode) roles {
	raft := n.gateway().member.Raft
	s := raft.State()
	if len(s.Configurations) == 0 {
		return roles{}
	}
	c := s.Configurations[0]
	return roles{raft.Status().Leader, c.Owner, s.Term, c.Version, len(c.InSync)}
}

func (s slowSite) node(id uuid.UUID) *simNode {
	return s.nodes[slices.IndexFunc(s.nodes, func(n *simNode) bool { return n.running() && n.gateway().member.Raft.ID() == id })]
}

// staysPut writes and reads for a time. The running nodes must be ready throughout, and keep their roles.
func (s slowSite) staysPut(d time.Duration) {
	t := s.w.t
	t.Helper()
	nodes := those(s.nodes, (*simNode).running)
	want, done := rolesAt(nodes[0]), make(chan struct{})
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer close(done)
	watcher.Go(func() {
		for {
			for _, n := range nodes {
				g := n.gateway()
				if got, unready := rolesAt(n), g.unready(g.member); got != want || unready != "" {
					t.Errorf("at %v, %s is unready (%q) or sees %+v, want %+v\n%s", time.Since(s.w.began), n.name, unready, got, want, s.w.logs())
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
		s.disk.mustFill('c' + byte(i%20))
		s.disk.mustHoldAt(nodes[i%len(nodes)], 'c'+byte(i%20))
		time.Sleep(3 * time.Second)
	}
}

// awaitWrite returns how long it takes until a write through a node succeeds.
func (s slowSite) awaitWrite(n *simNode, limit time.Duration) time.Duration {
	s.w.t.Helper()
	for began := time.Now(); ; time.Sleep(250 * time.Millisecond) {
		err := s.disk.session.reconnect(n)
		if err == nil {
			err = s.disk.write(8192, make([]byte, 4096), true)
		}
		if took := time.Since(began); took > limit {
			s.w.t.Fatalf("no write within %v: %v\n%s", limit, err, s.w.logs())
		} else if err == nil {
			return took
		}
	}
}

// startTogether starts the nodes at the same time, as after a power cut.
func (s slowSite) startTogether() {
	errs := make([]error, len(s.nodes))
	var started sync.WaitGroup
	for i, n := range s.nodes {
		started.Go(func() { errs[i] = n.start() })
	}
	started.Wait()
	noError(s.w.t, errors.Join(errs...))
}

func TestColdClusterServesOnSlowDisks(t *testing.T) {
	runSlowSite(t, func(t *testing.T, s slowSite) {
		s.crash()
		s.slowDown(time.Second)
		s.startTogether()
		t.Logf("the first write took %v", s.awaitWrite(s.nodes[1], 90*time.Second))
		s.disk.mustHoldAt(s.nodes[2], 'a')
		time.Sleep(20 * time.Second)
		s.staysPut(2 * time.Minute)
		s.expect(t, 3)
		noError(t, errorOf(s.client().CreateVolume(t.Context(), api.CreateVolume{Name: "w", SizeBytes: 1 << 20})))
	})
}

func TestClusterTurnsSlowAndBack(t *testing.T) {
	runSlowSite(t, func(t *testing.T, s slowSite) {
		time.AfterFunc(5*time.Second, func() { s.slowDown(time.Second) })
		time.AfterFunc(50*time.Second, func() { s.slowDown(0) })
		s.staysPut(100 * time.Second)
		s.expect(t, 3)
		s.nodes[0].crash()
		s.awaitWrite(s.nodes[1], config.DefaultLease+time.Second) // as fast as before
	})
}

func TestNodeDiesOnSlowDisks(t *testing.T) {
	for _, victim := range []string{"leader and owner", "replica"} {
		t.Run(victim, func(t *testing.T) {
			if victim == "replica" {
				testtier.System.Only(t)
			}
			runSlowSite(t, func(t *testing.T, s slowSite) {
				s.slowDown(time.Second)
				time.Sleep(30 * time.Second)
				s.disk.mustFill('b')
				s.nodes[either(victim == "replica", 2, 0)].crash()
				t.Logf("writes paused for %v", s.awaitWrite(s.nodes[1], 90*time.Second))
				s.disk.mustHoldAt(s.nodes[1], 'b')
				time.Sleep(30 * time.Second)
				s.staysPut(time.Minute)
				if expired := strings.Count(s.w.logs(), "a node's lease has expired"); expired != 1 {
					t.Errorf("%d leases have expired, want 1\n%s", expired, s.w.logs())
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
			runWorld(t, seed, func(w *simWorld) {
				configure := func(c *config.Config) { c.Cluster.Lease = lease }
				s := slowSite{worldSite: w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 3, configure: configure})}
				s.disk = worldDisk(s.nodes[0], api.CreateVolume{Ack: "quorum"})
				time.Sleep(20 * time.Second)
				time.AfterFunc(time.Duration(w.draw("onset")%uint64(4*time.Second)), func() { s.slowDown(sync) })
				s.staysPut(time.Minute)
				s.crash()
				s.startTogether()
				w.t.Logf("the first write took %v", s.awaitWrite(s.nodes[1], 10*time.Second+90*sync))
				time.Sleep(10*time.Second + 30*sync)
				s.staysPut(time.Minute)
				s.node(rolesAt(s.nodes[0]).leader).crash()
				w.t.Logf("writes paused for %v", s.awaitWrite(those(s.nodes, (*simNode).running)[0], 2*lease+90*sync))
			})
		})
	}
}

func TestClusterFormsAndRestartsOnSlowDisks(t *testing.T) {
	testtier.System.Only(t)
	runWorld(t, 1, func(w *simWorld) {
		t := w.t
		s := slowSite{worldSite: w.newSite("a", siteOptions{bucket: w.newBucket("first")})}
		s.addNode()
		s.addNode()
		s.slowDown(time.Second)
		if err := s.start(); err != nil {
			t.Fatalf("%v\n%s", err, w.logs())
		}
		s.disk = worldDisk(s.nodes[0], api.CreateVolume{Ack: "quorum"})
		for i, n := range s.nodes {
			time.Sleep(90 * time.Second)
			noError(t, s.redundant())
			began := time.Now()
			if err := n.stop(); err != nil {
				t.Fatalf("%v\n%s", err, w.logs())
			}
			t.Logf("%s stopped in %v, and a write then took %v", n.name, time.Since(began), s.awaitWrite(s.nodes[(i+1)%3], 45*time.Second))
			noError(t, n.start())
		}
		if strings.Contains(w.logs(), "whose lease has expired") {
			t.Errorf("a volume was not handed over\n%s", w.logs())
		}
	})
}

// Every entry passes the leader's disk, so a slow leader must not cost the other nodes their leases.
func TestSlowLeaderCostsNoOtherLease(t *testing.T) {
	testtier.System.Only(t)
	runSlowSite(t, func(t *testing.T, s slowSite) {
		s.nodes[0].slowDown(900 * time.Millisecond)
		for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(250 * time.Millisecond) {
			for _, n := range s.nodes[1:] {
				if !n.gateway().member.Raft.Lease().Holds(time.Now()) {
					t.Fatalf("%s has no lease after %v\n%s", n.name, time.Since(began), s.w.logs())
				}
			}
		}
		if r := rolesAt(s.nodes[1]); s.node(r.leader) == s.nodes[0] || s.node(r.owner) == s.nodes[0] {
			t.Errorf("the slow node still leads or serves\n%s", s.w.logs())
		}
	})
}

// The journal's batches must grow with its syncs, or a moderate load queues for dozens of them.
func TestBusyVolumesKeepTheirCopiesOnSlowDisks(t *testing.T) {
	const delay, volumes = 400 * time.Millisecond, 12
	runSlowSite(t, func(t *testing.T, s slowSite) {
		var disks []*simDisk
		for i := 1; i <= volumes; i++ {
			n := s.nodes[i%len(s.nodes)]
			request := api.CreateVolume{Name: fmt.Sprint("v", i), SizeBytes: 1 << 20, Ack: "quorum", Target: iqn, LUN: &i}
			noError(t, errorOf(n.client.CreateVolume(t.Context(), request)))
			session, err := s.w.newHost(fmt.Sprint(initiator, i)).login(n, iqn)
			noError(t, err)
			disk, err := session.attach(i)
			noError(t, err)
			disk.mustFill('a')
			disks = append(disks, disk)
		}
		time.Sleep(5 * time.Second)
		versions := func() (sum uint64) {
			for _, c := range s.nodes[0].gateway().member.Raft.State().Configurations {
				sum += c.Version
			}
			return sum
		}
		before, longest := versions(), make([]time.Duration, volumes)
		s.slowDown(delay)
		var writers sync.WaitGroup
		for i, disk := range disks {
			writers.Go(func() {
				for range 8 {
					began := time.Now()
					if err := disk.write(0, bytes.Repeat([]byte{'b'}, 256<<10), true); err != nil {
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
