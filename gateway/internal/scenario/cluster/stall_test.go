package cluster

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
)

// runStallSite calls test with three nodes and the lease of "isergate init". The first node leads,
// and owns the volume.
func runStallSite(t *testing.T, seed uint64, volume api.CreateVolume, test func(*testing.T, slowSite)) {
	RunWorld(t, seed, func(w *SimWorld) {
		t, configure := w.T, func(c *config.Config) { c.Cluster.Lease = config.RecommendedLease }
		s := slowSite{WorldSite: w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3, Configure: configure})}
		s.disk = WorldDisk(s.Nodes[0], volume)
		s.disk.MustFill('a')
		NoError(t, RetrySimulated(s.Redundant))
		s.Nodes[0].MustServe(s.disk, 'a')
		raft := s.Nodes[0].Gateway().Parts.Member.Raft
		NoError(t, raft.Transfer(t.Context(), raft.ID()))
		time.Sleep(2*time.Second + time.Duration(w.Draw("onset")%uint64(time.Second)))
		test(t, s)
	})
}

// Nobody can take a lease back from a dead node, so a stall must not lengthen it even for a moment.
func TestFailoverJustAfterAStall(t *testing.T) {
	const ms = time.Millisecond
	first, last := testtier.Seeds(t, 1, 1, 20)
	for _, c := range []struct {
		name   string
		stall  time.Duration
		times  int
		spared int // so many of the first nodes do not stall
		delays []time.Duration
	}{
		{"no stall", 0, 0, 0, []time.Duration{0}},
		{"1s", time.Second, 1, 0, []time.Duration{10 * ms, 100 * ms, 300 * ms}},
		{"2s", 2 * time.Second, 1, 0, []time.Duration{10 * ms, 100 * ms, 500 * ms}},
		{"2s on the other nodes", 2 * time.Second, 1, 1, []time.Duration{10 * ms, 100 * ms, 500 * ms}},
		{"3s", 3 * time.Second, 1, 0, []time.Duration{0, 10 * ms, 100 * ms}},
		{"1s twice", time.Second, 2, 0, []time.Duration{10 * ms, 500 * ms, 1500 * ms}},
	} {
		for _, delay := range c.delays {
			for seed := first; seed <= last; seed++ {
				t.Run(fmt.Sprintf("%s/delay=%v/seed=%d", c.name, delay, seed), func(t *testing.T) {
					runStallSite(t, uint64(seed), api.CreateVolume{Ack: "quorum"}, func(t *testing.T, s slowSite) {
						NoError(t, s.disk.Session.Reconnect(s.Nodes[1]))
						for range c.times {
							time.Sleep(300 * ms)
							for _, n := range s.Nodes[c.spared:] {
								n.Stall(c.stall)
							}
							time.Sleep(c.stall)
						}
						time.Sleep(delay)
						s.Nodes[0].Crash()
						t.Logf("writes paused for %.1f s", s.awaitWrite(s.Nodes[1], 6*time.Second).Seconds())
						s.disk.MustHoldAt(s.Nodes[1], 'a')
					})
				})
			}
		}
	}
}

// stallCommit delays the commit that a node's journal begins next, and no other sync.
func stallCommit(n *SimNode, length time.Duration) {
	n.SyncDelay.Store(int64(length))
	time.AfterFunc(50*time.Millisecond, func() { n.SyncDelay.Store(0) })
}

// commandsOfEachKind has commands that wait for the journal, and those that need only memory.
var commandsOfEachKind = map[string]func(*SimDisk) error{
	"write": func(d *SimDisk) error { return d.Write(8192, make([]byte, 4096), false) },
	"read":  func(d *SimDisk) error { return ErrorOf(d.Read(0, 4096)) },
	"flush": (*SimDisk).Flush,
	"registration": func(d *SimDisk) error {
		return d.Command([]byte{0x5F, 6, 8: 24, 9: 0}, []byte{15: 7, 23: 0}, nil)
	},
	"list of keys": func(d *SimDisk) error { return d.Command([]byte{0x5E, 0, 8: 64, 9: 0}, nil, make([]byte, 64)) },
}

// With a node down there are no extensions, so a stall ends the owner's lease. The hosts keep their
// sessions, and get their answers once the lease is back.
func TestShortLapseDropsNoSession(t *testing.T) {
	stop := func(n *SimNode) { NoError(n.Site.W.T, n.Stop()) }
	for _, c := range []struct {
		name, ack string
		down      func(*SimNode)
		stall     func(*SimNode, time.Duration)
		path      int // the node of the first write, and of the registration
	}{
		{"one commit", "quorum", stop, stallCommit, 0},
		{"one commit at local", "local", stop, stallCommit, 0},
		{"one forwarded commit at local", "local", (*SimNode).Crash, stallCommit, 1},
		{"all syncs", "quorum", (*SimNode).Crash, (*SimNode).Stall, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			runStallSite(t, 1, api.CreateVolume{Ack: c.ack}, func(t *testing.T, s slowSite) {
				owner := s.Nodes[0]
				raft := owner.Gateway().Parts.Member.Raft
				epoch := raft.State().Configurations[0].Epoch
				c.down(s.Nodes[2])
				s.SlowDown(20 * time.Millisecond) // so that the renewal comes well after the end of the stall
				time.Sleep(10 * time.Second)

				var hosts sync.WaitGroup
				send := func(kind string, n *SimNode, after time.Duration) {
					session, err := s.W.NewHost(fmt.Sprintf("%s-%s-%x-%d", Initiator, n.Name, kind, after)).Login(n, IQN)
					NoError(t, err)
					d, err := session.Attach(0)
					NoError(t, err)
					hosts.Go(func() {
						time.Sleep(after)
						if after > 0 && raft.Lease().Holds(time.Now()) {
							t.Errorf("the lease has not lapsed after %v", after)
						}
						if err := commandsOfEachKind[kind](d); err != nil {
							t.Errorf("a %s through %s: %v", kind, n.Name, err)
						} else if !raft.Lease().Holds(time.Now()) {
							t.Errorf("a %s through %s was answered without a lease", kind, n.Name)
						}
					})
				}
				for kind := range commandsOfEachKind {
					for i, n := range s.Nodes[:2] {
						// A second registration would wait for a mutex, which stops simulated time.
						if kind != "registration" || i == c.path {
							send(kind, n, 2500*time.Millisecond)
						}
					}
				}
				c.stall(owner, 3*time.Second)
				send("write", s.Nodes[c.path], 0)
				hosts.Wait()
				if now := raft.State().Configurations[0].Epoch; now != epoch {
					t.Errorf("the epoch has changed from %d to %d", epoch, now)
				}
			})
		})
	}
}

// A host cannot change paths while its command is stuck in the owner's journal. The owner therefore
// ends the session as soon as another node can take over, and never acknowledges that command.
func TestHungOwnerReleasesItsHosts(t *testing.T) {
	const hang, lease, margin = 20 * time.Second, config.RecommendedLease, 500 * time.Millisecond
	for _, c := range []struct {
		name  string
		fault func(*SimNode)
		limit time.Duration // as in the manual's table of pauses
	}{
		{"cut off", func(n *SimNode) { stallCommit(n, hang); n.Isolate(true) }, lease + margin},
		{"cut off with all disks hung", func(n *SimNode) { n.Stall(hang); n.Isolate(true) }, lease + margin},
		{"the journal hangs", func(n *SimNode) { stallCommit(n, hang) }, 5 * time.Second},
		{"all its disks hang", func(n *SimNode) { n.Stall(hang) }, 5 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			runStallSite(t, 1, api.CreateVolume{Ack: "local"}, func(t *testing.T, s slowSite) {
				began := time.Now()
				c.fault(s.Nodes[0])
				err := commandsOfEachKind["write"](s.disk)
				took := time.Since(began)
				t.Logf("the session ended after %.1f s", took.Seconds())
				if err == nil || took > c.limit {
					t.Errorf("the write ended after %v with error %v, want a lost session within %v", took, err, c.limit)
				}
				time.Sleep(hang)
				if rolesAt(s.Nodes[1]).owner == s.Nodes[0].ID() {
					t.Error("no other node has taken over")
				}
			})
		})
	}
}
