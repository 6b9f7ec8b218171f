package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/raftlog"
	"github.com/isergate/isergate/internal/network"
	"github.com/isergate/isergate/internal/testtier"
)

func TestGrowAndShrink(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 1)
		first := f.nodes[0]
		f.must(first.set("a", "1"))
		for range 2 {
			f.add().join(first)
		}
		f.settled(f.nodes...)
		for range 2 {
			f.add().join(f.nodes[2]) // any member lets nodes in
		}
		f.settled(f.nodes...)
		groups := map[uint16]bool{}
		for _, n := range f.nodes {
			s := n.member.State()
			groups[s.Node(n.member.ID()).Group] = true
			if s.Setting("a") != "1" {
				t.Errorf("node %d does not have what was there before it", n.n)
			}
		}
		if len(groups) != 5 {
			t.Errorf("portal groups %v", groups)
		}

		// The leader goes first, and hears that it is gone.
		gone := f.leader(f.nodes...)
		left := without(f.nodes, gone)
		f.must(left[0].member.Remove(f.ctx, gone.member.ID()))
		f.settled(left...)
		f.until("the node knows that it was removed", func() bool { return gone.member.Status().Health == Removed })
		if err := gone.set("a", "2"); !errors.Is(err, ErrNoMember) {
			t.Errorf("a node that was removed: %v", err)
		}
		gone.stop()

		// One that was away meanwhile hears it from the others.
		away := left[0]
		left = left[1:]
		away.stop()
		f.must(left[0].member.Remove(f.ctx, away.member.ID()))
		f.settled(left...)
		away.start()
		f.until("the node knows that it is refused, or has read in the log that it was removed", func() bool {
			h := away.member.Status().Health
			return h == Refused || h == Removed
		})
		away.stop()
		for len(left) > 1 {
			gone = left[len(left)-1]
			left = left[:len(left)-1]
			f.must(left[0].member.Remove(f.ctx, gone.member.ID()))
			f.settled(left...)
		}
		f.must(left[0].set("a", "3"))
	})
}

// TestLeaderLostUnderWriters has all members count up while leaders come to an end in all ways. Each count happens exactly once.
func TestLeaderLostUnderWriters(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		var counted, uncertain atomic.Int64
		ctx, stop := context.WithCancel(f.ctx)
		var writers sync.WaitGroup
		for _, n := range f.nodes {
			m := n.member // a member that is stopped stays stopped here
			writers.Go(func() {
				for ctx.Err() == nil {
					attempt, cancel := context.WithTimeout(ctx, 20*heartbeat)
					err := m.Update(attempt, func(s *meta.State) error {
						var count int
						_, _ = fmt.Sscan(s.Setting("count"), &count)
						meta.Put(&s.Settings, &meta.Setting{Name: "count", Value: fmt.Sprint(count + 1)})
						return nil
					})
					cancel()
					switch {
					case err == nil:
						counted.Add(1)
					case errors.Is(err, ErrUncertain):
						uncertain.Add(1)
					case !errors.Is(err, ErrUnavailable):
						t.Errorf("node %d: %v", n.n, err)
						return
					default:
						time.Sleep(heartbeat / 10) // a member that was stopped says so at once, for ever
					}
				}
			})
		}
		progress := func() {
			t.Helper()
			from := counted.Load()
			f.until("progress", func() bool { return counted.Load() > from+10 })
		}
		progress()
		f.must(f.nodes[0].member.Transfer(f.ctx, f.nodes[1].member.ID()))
		progress()
		for range 2 {
			leader := f.leader(f.nodes...)
			leader.isolate(true)
			f.leader(without(f.nodes, leader)...)
			progress()
			leader.isolate(false)
			progress()
		}
		leader := f.leader(f.nodes...)
		leader.stop()
		f.leader(without(f.nodes, leader)...)
		progress()
		leader.start()
		progress()
		stop()
		writers.Wait()
		s, err := f.nodes[0].member.Current(f.ctx)
		f.must(err)
		var count int64
		_, _ = fmt.Sscan(s.Setting("count"), &count)
		t.Logf("%d counts, %d answers, %d uncertain", count, counted.Load(), uncertain.Load())
		if count < counted.Load() || count > counted.Load()+uncertain.Load() {
			t.Errorf("%d counts after %d answers and %d uncertain ones", count, counted.Load(), uncertain.Load())
		}
	})
}

// TestReadsAreCurrent writes at one member and reads at another, while the leader changes.
func TestReadsAreCurrent(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		for i := range 30 {
			value := fmt.Sprint(i)
			if i%10 == 5 {
				f.must(f.nodes[0].member.Transfer(f.ctx, uuid.Nil))
			}
			f.must(f.nodes[i%3].set("x", value))
			s, err := f.nodes[(i+1)%3].member.Current(f.ctx)
			f.must(err)
			if s.Setting("x") != value {
				t.Fatalf("read %q after %q was answered", s.Setting("x"), value)
			}
		}
		// A leader that nobody follows any more does not answer, whatever it believes.
		leader := f.leader(f.nodes...)
		others := without(f.nodes, leader)
		leader.isolate(true)
		for range 2 * len(others) { // it still is the leader for a moment, and of the others only an answer that was on its way can confirm it: each has one to a heartbeat, and one to entries
			if leader.member.readIndex(f.ctx, nil).Index == 0 {
				break
			}
		}
		if a := leader.member.readIndex(f.ctx, nil); a.Index != 0 {
			t.Errorf("a leader that is alone answers: %+v", a)
		}
		f.leader(others...)
		f.must(others[0].set("x", "new"))
		ctx, cancel := context.WithTimeout(f.ctx, 8*heartbeat)
		defer cancel()
		if s, err := leader.member.Current(ctx); !errors.Is(err, ErrUnavailable) {
			t.Fatalf("a deposed leader answers %v, %v", s, err)
		}
		leader.isolate(false)
		s, err := leader.member.Current(f.ctx)
		f.must(err)
		if s.Setting("x") != "new" {
			t.Fatal(s.Setting("x"))
		}
	})
}

// TestNeverTwoOwners cuts off and stops owners again and again, and looks at all members all the time: no volume is served by two.
func TestNeverTwoOwners(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		var volumes []uuid.UUID
		for i := range 3 {
			order := append(slices.Clone(f.nodes[i:]), f.nodes[:i]...)
			volumes = append(volumes, f.volume(fmt.Sprint("v", i), order...))
		}
		// serving returns which nodes serve a volume, each asked while the one before still says so.
		serving := func(v uuid.UUID) (who []int) {
			var epochs []uint64
			for _, n := range f.nodes {
				if c := n.member.State().Configuration(v); c != nil && n.member.Serves(v, c.Epoch) {
					who, epochs = append(who, n.n), append(epochs, c.Epoch)
				}
			}
			for i, n := range who { // time has passed: what a node said first may have ended before another one began, and begun anew since
				if !f.nodes[n].member.Serves(v, epochs[i]) {
					return nil
				}
			}
			return who
		}
		stop := make(chan struct{})
		var watcher sync.WaitGroup
		watcher.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				time.Sleep(time.Millisecond)
				for _, v := range volumes {
					if who := serving(v); len(who) > 1 {
						t.Errorf("volume %s is served by nodes %v", v, who)
						return
					}
				}
			}
		})
		served := func(by []*node) {
			t.Helper()
			f.until("all volumes are served", func() bool {
				return !slices.ContainsFunc(volumes, func(v uuid.UUID) bool {
					who := serving(v)
					return len(who) != 1 || !slices.Contains(by, f.nodes[who[0]])
				})
			})
		}
		served(f.nodes)
		for range 2 {
			for _, victim := range []*node{f.leader(f.nodes...), f.nodes[0]} {
				victim.isolate(true)
				served(without(f.nodes, victim))
				victim.isolate(false)
				f.until("the node is back", func() bool { return victim.member.lease.Load().Holds(time.Now()) })
			}
		}
		close(stop)
		watcher.Wait()
		c := f.nodes[0].member.State().Configuration(volumes[0])
		if c.Epoch < 2 {
			t.Errorf("nobody took over: %+v", c)
		}

		// The owner hands over, and a restarted owner takes a new epoch.
		var owner, heir *node
		f.agreed("the owner hands over", func() error {
			c = f.nodes[0].member.State().Configuration(volumes[0])
			owner = f.owner(c)
			heir = without(f.nodes, owner)[0]
			return owner.member.TakeOver(f.ctx, meta.Move{Volume: c.Volume, Version: c.Version, Owner: heir.member.ID()})
		})
		if owner.member.Serves(c.Volume, c.Epoch) {
			t.Error("the owner serves what it has given away")
		}
		f.until("the heir serves", func() bool { return heir.member.Serves(c.Volume, c.Epoch+1) })
		err := owner.member.TakeOver(f.ctx, meta.Move{Volume: c.Volume, Version: c.Version + 1, Owner: owner.member.ID()})
		if !errors.Is(err, meta.ErrRefused) {
			t.Errorf("taken from an owner with a lease: %v", err)
		}
	})
}

func TestOpenRefuses(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 1)
		n := f.nodes[0]
		empty := n.opt
		empty.Dir = t.TempDir()
		if _, err := Open(empty); !errors.Is(err, ErrNoMember) {
			t.Errorf("an empty directory: %v", err)
		}
		if err := Init(n.opt, uuid.Nil); err == nil {
			t.Error("a member was made to begin anew")
		}
		if _, err := Open(n.opt); err == nil {
			t.Error("a member was opened twice")
		}
		n.stop()
		id, err := load(n.opt.Dir)
		f.must(err)
		log := logPath(n.opt.Dir, id.Server)
		text, err := os.ReadFile(log)
		f.must(err)
		for name, bad := range map[string][]byte{"cut": text[:len(text)/3], "garbage": bytes.Repeat([]byte("x"), 1<<16), "empty": nil} {
			f.must(os.WriteFile(log, bad, 0o600))
			if _, err := Open(n.opt); err == nil || !strings.Contains(err.Error(), log) {
				t.Errorf("%s: %v", name, err)
			}
		}
		f.must(os.Remove(log))
		if _, err := Open(n.opt); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a lost log: %v", err)
		}
		f.must(os.WriteFile(log, text, 0o600))
		n.start()
		f.settled(n)
	})
}

// TestWipedNodeJoinsAnew loses one node's log, and then everything that another one had.
func TestWipedNodeJoinsAnew(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		a, b, c := f.nodes[0], f.nodes[1], f.nodes[2]
		v := f.volume("v", a, b, c)
		token, err := a.member.NewToken(f.ctx, time.Hour, true)
		f.must(err)

		// The log is gone, the identity and the journal are there: the same node with another server.
		old := b.member.identity()
		b.stop()
		f.must(os.RemoveAll(serverDir(b.opt.Dir, old.Server)))
		f.admit(b.opt, token)
		b.start()
		f.settled(f.nodes...)
		if id := b.member.identity(); id.Node != old.Node || id.Server == old.Server {
			t.Errorf("%s with server %s is now %s with %s", old.Node, old.Server, id.Node, id.Server)
		}
		if s := a.member.State(); !s.MayOwn(s.Configuration(v), old.Node) {
			t.Error("the node's journal does not count any more")
		}

		// Everything is gone: another node. The old one has to be removed, and cannot before nobody counts on it.
		gone := c.member.ID()
		c.stop()
		f.must(os.RemoveAll(c.opt.Dir))
		if err := f.apply(c.opt, gone, token); !errors.Is(err, meta.ErrRefused) {
			t.Errorf("a stranger joined under the name of a node that was lost: %v", err)
		}
		f.must(os.RemoveAll(c.opt.Dir))
		f.admit(c.opt, token)
		c.start()
		if err := a.member.Remove(f.ctx, gone); !errors.Is(err, meta.ErrRefused) {
			t.Errorf("a node with a replica was removed: %v", err)
		}
		f.must(a.member.Update(f.ctx, func(s *meta.State) error {
			x := *s.Volume(v)
			x.Placement = []uuid.UUID{a.member.ID(), b.member.ID(), c.member.ID()}
			meta.Put(&s.Volumes, &x)
			return nil
		}))
		f.agreed("the new node is in sync in its place", func() error {
			cfg := a.member.State().Configuration(v)
			r := meta.Reconfigure{Volume: v, Version: cfg.Version, InSync: append(slices.Clone(cfg.InSync[:2]), meta.Member{Node: c.member.ID(), Incarnation: c.opt.Journal})}
			if cfg.Owner == b.member.ID() { // it has taken over from a slow one
				return b.member.Reconfigure(f.ctx, r)
			}
			return a.member.Reconfigure(f.ctx, r)
		})
		f.must(a.member.Remove(f.ctx, gone))
		f.settled(f.nodes...)
	})
}

func TestDiskStalls(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		leader := f.leader(f.nodes...)
		others := without(f.nodes, leader)
		v := f.volume("v", leader, others[0], others[1])
		release := leader.disk.stall()
		defer release()
		f.leader(others...)
		f.must(others[0].set("a", "1"))
		f.until("the node says so", func() bool { return leader.member.Status().Health == Stalled })
		f.takenOver(v, others)
		if leader.member.Serves(v, 1) {
			t.Error("it serves the volume still")
		}
		release()
		f.until("the node is back", func() bool {
			return leader.member.Status().Health == Working && leader.member.State().Setting("a") == "1"
		})
		f.settled(f.nodes...)
	})
}

// A node whose journal does not answer gives its volumes up, although Raft's disk does.
func TestJournalStalls(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		owner := f.leader(f.nodes...)
		others := without(f.nodes, owner)
		v := f.volume("v", owner, others[0], others[1])
		owner.stalled.Store(int64(time.Hour))
		f.takenOver(v, others)
		if owner.member.Serves(v, 1) {
			t.Error("it serves the volume still")
		}
		f.until("the node's part in the cluster goes on", func() bool { return owner.member.Status().Health == Working }) // Raft's disk may have been slow too
		owner.stalled.Store(0)
		f.settled(f.nodes...)
	})
}

// A node that stops in order is not waited for: its lease ends at once, for ever.
func TestResign(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		owner, others := f.nodes[0].member, f.nodes[1:]
		v := f.volume("v", f.nodes...)
		owner.Resign(f.ctx)
		if owner.Serves(v, 1) {
			t.Error("the node serves a volume without a lease")
		}
		if l := owner.State().Lease(owner.ID()); !l.Expired {
			t.Errorf("the cluster waits for the end of the lease: %+v", l)
		}
		owner.Resign(f.ctx) // once more does no harm
		f.takenOver(v, others)
		f.nodes[0].restart()
		f.settled(f.nodes...)
	})
}

func TestDiskFails(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		leader := f.leader(f.nodes...)
		others := without(f.nodes, leader)
		leader.disk.fail()
		f.until("the node says so", func() bool { return leader.member.Status().Health == Failed })
		if err := leader.member.Status().Err; !strings.Contains(err.Error(), "input/output error") {
			t.Error(err)
		}
		f.leader(others...)
		f.must(others[0].set("a", "1"))
		leader.restart()
		f.settled(f.nodes...)

		// Also while votes are cast, over which Raft would panic.
		leader = f.leader(f.nodes...)
		others = without(f.nodes, leader)
		others[0].disk.fail()
		leader.stop()
		f.until("the other node says so", func() bool { return others[0].member.Status().Health == Failed })
	})
}

func TestUnknownCommandHalts(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 1)
		n := f.nodes[0]
		f.must(n.set("a", "1"))
		f.must(n.raft().Apply([]byte{meta.Version + 1, '{', '}'}, 0).Error())
		f.until("the node says so", func() bool {
			s := n.member.Status()
			return s.Health == Failed && errors.Is(s.Err, meta.ErrUnknown)
		})
		n.restart() // it is still there
		f.until("the node says so again", func() bool { return errors.Is(n.member.Status().Err, meta.ErrUnknown) })
		if got := n.member.State().Setting("a"); got != "1" {
			t.Errorf("it holds %q", got)
		}
		f.must(n.member.Close())
		f.must(n.member.Close())
	})
}

// TestRecover loses two of three nodes for good, then has one of them come back after all.
func TestRecover(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		a, b, c := f.nodes[0], f.nodes[1], f.nodes[2]
		v := f.volume("v", b, a, c)
		f.must(a.set("a", "1"))
		id := c.member.ID()
		for _, n := range f.nodes {
			n.stop()
		}
		left, err := Inspect(a.opt.Dir)
		f.must(err)
		if left.Term == 0 || left.Index < a.member.State().Index || left.Node != a.member.ID() || left.State.Setting("a") != "1" || len(left.Voters) != 3 {
			t.Errorf("%+v is left, and the state held %d", left, a.member.State().Index)
		}
		f.must(Recover(a.opt, meta.Recovery{}))
		a.start()
		f.settled1(a)
		s := a.member.State()
		if cfg := s.Configuration(v); s.Setting("a") != "1" || !cfg.Recovered || cfg.Epoch <= 1<<8 || cfg.Owner != b.member.ID() {
			t.Errorf("%+v", cfg)
		}

		// Two of the old group are a majority of it, and elect a leader. The recovered node does not listen.
		b.start()
		c.start()
		f.leader(b, c)
		f.must(b.set("a", "old"))
		f.must(a.set("a", "new"))
		for _, n := range []*node{b, c} {
			n.stop()
			token, err := a.member.NewToken(f.ctx, time.Hour, false)
			f.must(err)
			f.admit(n.opt, token)
			n.start()
		}
		f.settled(f.nodes...)
		for _, n := range f.nodes {
			if got := n.member.State().Setting("a"); got != "new" {
				t.Errorf("node %d has %q", n.n, got)
			}
		}
		if c.member.ID() != id {
			t.Error("a node that was there before is another one now")
		}
		// The owner is back with its journal, and takes the volume up in a new epoch.
		f.agreed("the owner takes the volume up", func() error {
			return b.member.TakeOver(f.ctx, meta.Move{Volume: v, Version: b.member.State().Configuration(v).Version, Owner: b.member.ID()})
		})
	})
}

// TestLeave has the only node of a cluster leave it, as may happen when its log cannot be read, and takes that back.
func TestLeave(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 1)
		n := f.nodes[0]
		f.must(n.set("a", "1"))
		n.stop()
		kept, err := Leave(n.opt.Dir)
		f.must(err)
		if member, err := IsMember(n.opt.Dir); member || err != nil {
			t.Errorf("still a member: %v, %v", member, err)
		}
		if _, err := Leave(n.opt.Dir); !errors.Is(err, ErrNoMember) {
			t.Errorf("it leaves once more: %v", err)
		}
		text, err := os.ReadFile(filepath.Join(kept, "identity"))
		f.must(err)
		f.must(os.WriteFile(filepath.Join(n.opt.Dir, "identity"), text, 0o600))
		n.start()
		f.settled1(n)
		if got := n.member.State().Setting("a"); got != "1" {
			t.Errorf("it holds %q", got)
		}
	})
}

// settled1 waits for one node that is alone, whatever others its state names.
func (f *farm) settled1(n *node) {
	f.Helper()
	f.until("a cluster of one", func() bool { return n.member.lease.Load().Holds(time.Now()) })
}

// TestLogBehindSnapshot has a leader end with entries that nobody else has, while the others take snapshots and forget what came before. Without its new start Raft would
// send it the snapshot for ever.
func TestLogBehindSnapshot(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		testtier.SlowUnderRace(t)
		f := founded(t, 3)
		leader := f.leader(f.nodes...)
		others := without(f.nodes, leader)
		leader.stop()
		id, err := load(leader.opt.Dir)
		f.must(err)
		log, err := raftlog.Open(logPath(leader.opt.Dir, id.Server))
		f.must(err)
		var last raft.Log
		common, _ := log.LastIndex()
		f.must(log.GetLog(common, &last))
		var unheard []*raft.Log
		for i := range uint64(1000) {
			unheard = append(unheard, &raft.Log{Index: common + 1 + i, Term: last.Term, Type: raft.LogCommand, Data: []byte("x")})
		}
		f.must(log.StoreLogs(unheard))
		f.must(log.Close())

		f.leader(others...)
		for others[0].member.State().Index < common+5*16 {
			f.must(others[0].set("x", fmt.Sprint(others[0].member.State().Index)))
		}
		for _, n := range others {
			f.until("a snapshot, behind which the node has forgotten where the logs part", func() bool {
				err := n.raft().Snapshot().Error()
				first, _ := n.disk.FirstIndex()
				return err == nil && first > common+1
			})
		}
		leader.start()
		f.must(others[0].set("x", "last"))
		f.until("the node has caught up", func() bool { return leader.member.State().Setting("x") == "last" })
		// What the snapshot holds is seen before Raft has gone through with it.
		f.until("Raft starts again, unless its issue 697 is solved", func() bool { return strings.Contains(f.log.String(), "were replaced by a snapshot") })
		f.settled(f.nodes...)
	})
}

// TestTornCandidate sends a snapshot to a node that stands for election, as a leader would that is gone afterwards.
func TestTornCandidate(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		a, b, c := f.nodes[0], f.nodes[1], f.nodes[2]
		f.must(a.set("a", "1")) // the snapshot has the configuration that is committed: now that is the one with three votes
		taken := a.raft().Snapshot()
		f.must(taken.Error())
		about, content, err := taken.Open()
		f.must(err)
		defer content.Close()
		a.stop()
		b.stop()
		var old *raft.Raft
		f.until("a candidate", func() bool { old = c.raft(); return old.State() == raft.Candidate })
		machine, err := meta.Restore(content)
		f.must(err)
		machine.Pass(old.LastIndex() + 1) // newer than all that the node has
		text, err := machine.Snapshot().Encode()
		f.must(err)

		socket, err := network.Listen(a.opt.Listen)
		f.must(err)
		shown, err := credentials(&a.opt, a.member.identity())
		f.must(err)
		ghost := link.Listen(socket, shown, a.opt.Logger, nil)
		defer ghost.Close()
		stream, err := ghost.Open(a.member.protocol("raft"))
		f.must(err)
		transport := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{Stream: layer{stream, a.member.ID(), make(chan struct{}), new(Member).Pace}, Timeout: patience, Logger: raftLogger(a.opt.Logger)})
		defer transport.Close()
		to := c.member.identity()
		err = transport.InstallSnapshot(raft.ServerID(to.Server.String()), raft.ServerAddress(to.Node.String()), &raft.InstallSnapshotRequest{
			RPCHeader:       raft.RPCHeader{ProtocolVersion: 3, ID: []byte(a.member.identity().Server.String()), Addr: []byte(a.member.ID().String())},
			SnapshotVersion: 1, Term: old.CurrentTerm(), LastLogIndex: old.LastIndex() + 1, LastLogTerm: about.Term, Size: int64(len(text)),
			Configuration: raft.EncodeConfiguration(about.Configuration), ConfigurationIndex: about.ConfigurationIndex,
		}, new(raft.InstallSnapshotResponse), bytes.NewReader(text))
		f.must(err)
		// On a slow machine the member may have ended this Raft already.
		if leader, _ := old.LeaderWithID(); old.State() != raft.Shutdown && (old.State() != raft.Candidate || leader == "") {
			t.Fatalf("%v with the leader %q: this is not what Raft 1.8 does", old.State(), leader)
		}
		f.until("Raft starts again", func() bool { e := c.member.engine.Load(); return e != nil && e.raft != old })
		ghost.Close()
		a.start()
		f.leader(a, c)
	})
}

func TestRestartOfAll(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		f.must(f.nodes[0].set("a", "1"))
		for _, n := range f.nodes {
			n.stop()
		}
		// One has another address now, which the others hear from it.
		moved := f.nodes[2]
		moved.opt.Listen, moved.opt.Advertise = f.address(200), ""
		for _, n := range f.nodes {
			n.start()
		}
		f.settled(f.nodes...)
		f.until("the new address is known", func() bool {
			p, err := credentials(&f.nodes[0].opt, f.nodes[0].member.identity())
			f.must(err)
			x, _ := p.Peer(moved.member.ID())
			return x.Address == f.address(200)
		})
		if got := moved.member.State().Setting("a"); got != "1" {
			t.Error(got)
		}
		// A node that starts again sees old states first. They do not make it forget whom it knows.
		f.must(moved.member.learn(known{Index: 1}))
		if got := len(moved.member.identity().Peers); got != 3 {
			t.Errorf("%d peers after a look at the past", got)
		}
	})
}

func TestNoSecretOnDisk(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 1)
		n := f.nodes[0]
		const secret = "chap secret of the host"
		sealed, err := n.member.Seal("target/t/host", []byte(secret))
		f.must(err)
		f.must(n.member.Update(f.ctx, func(s *meta.State) error {
			meta.Put(&s.Targets, &meta.Target{Name: "t", ACLs: []meta.ACL{{Initiator: "host", CHAP: &meta.CHAP{User: "u", Secret: sealed}}}})
			return nil
		}))
		token, err := n.member.NewToken(f.ctx, time.Hour, false)
		f.must(err)
		f.must(n.raft().Snapshot().Error())
		plain, err := n.member.Unseal("target/t/host", n.member.State().Target("t").ACLs[0].CHAP.Secret)
		if err != nil || string(plain) != secret {
			t.Fatal(err)
		}
		a := n.member.State().Authorities[0]
		key, err := n.member.Unseal(authorityPlace(a.Fingerprint), a.Key)
		f.must(err)
		server := serverDir(n.opt.Dir, n.member.identity().Server)
		n.stop()
		all := append(readDir(t, server), f.log.String()...)
		if !bytes.Contains(all, []byte(`"initiator":"host"`)) {
			t.Fatal("this is not where the state is")
		}
		for name, leak := range map[string][]byte{"CHAP secret": []byte(secret), "authority's key": key, "cluster's secret": n.member.identity().Secret, "token": []byte(token)} {
			for _, form := range [][]byte{leak, fmt.Appendf(nil, "%x", leak), base64Of(leak)} {
				if bytes.Contains(all, form) {
					t.Errorf("the %s is in the log, a snapshot, or what was printed", name)
				}
			}
		}
		for _, path := range []string{filepath.Join(n.opt.Dir, "identity"), server} {
			if info, err := os.Stat(path); err != nil || info.Mode().Perm()&0o077 != 0 {
				t.Errorf("%s: %v, %v", path, info.Mode(), err)
			}
		}
	})
}

func TestCloseLeavesNothing(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := newFarm(t)
		pprof.Do(t.Context(), pprof.Labels("member", "closed"), func(context.Context) { // every goroutine that begins there is marked
			n := f.add()
			f.must(Init(n.opt, uuid.Nil))
			n.start()
			f.settled(n)
			n.stop()
		})
		f.until("all goroutines have ended", func() bool {
			var left strings.Builder
			_ = pprof.Lookup("goroutine").WriteTo(&left, 1)
			return !strings.Contains(left.String(), `"member"`)
		})
	})
}
