package cluster

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// clone returns a machine at another address with a copy of the node's directory. The node is
// restarted, and has gone on when clone returns.
func (n *node) clone() *node {
	f := n.f
	f.Helper()
	n.stop()
	twin := f.add()
	twin.opt.Journal = n.opt.Journal
	f.must(os.CopyFS(twin.opt.Dir, os.DirFS(n.opt.Dir)))
	copied, err := Inspect(twin.opt.Dir)
	f.must(err)
	n.start()
	f.until("all know that the member has gone on", func() bool {
		return !slices.ContainsFunc(f.nodes, func(x *node) bool {
			if x.member == nil {
				return false
			}
			l := x.member.State().Lease(copied.Node)
			return l == nil || l.Applied <= copied.Index
		})
	})
	return twin
}

// refusedAsCopy starts a node, and checks that it is refused without having taken part in Raft.
func (n *node) refusedAsCopy(why string) {
	n.f.Helper()
	n.start()
	n.f.until("the copy is refused", func() bool {
		if n.member.engine.Load() != nil {
			n.f.Fatal("a copy takes part in Raft")
		}
		return n.member.Status().Health == Refused
	})
	if err := n.member.Status().Err; !errors.Is(err, ErrCopy) || !strings.Contains(err.Error(), why) {
		n.f.Errorf("refused with %q, want %q", err, why)
	}
}

// dialed checks that the nodes dial a member at its own address.
func (n *node) dialed(by ...*node) {
	n.f.Helper()
	for _, x := range by {
		if got := addressOf(x.member.peers(), n.member.ID()); got != n.opt.Listen {
			n.f.Errorf("node %d dials node %d at %s, want %s", x.n, n.n, got, n.opt.Listen)
		}
	}
}

// relocate gives a stopped node the address with that number.
func (n *node) relocate(to int) {
	n.f.mu.Lock()
	defer n.f.mu.Unlock()
	n.opt.Listen = n.f.address(to)
}

// recorded waits until the state of each node has the addresses of all.
func (f *farm) recorded(nodes ...*node) {
	f.Helper()
	f.settled(nodes...)
	for _, n := range nodes {
		for _, other := range nodes {
			f.until("the address is recorded", func() bool { return addressOf(n.member.identity().Peers, other.member.ID()) == other.opt.Listen })
		}
	}
}

func TestCopyIsRefused(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		a, b, c := f.nodes[0], f.nodes[1], f.nodes[2]
		twin := c.clone()
		twin.refusedAsCopy("running at " + c.opt.Listen)
		c.dialed(a, b)

		// The copy cannot reach the member, but the others can.
		twin.stop()
		f.mu.Lock()
		f.cut[[2]int{twin.n, c.n}] = true
		f.mu.Unlock()
		twin.refusedAsCopy(c.opt.Listen)
		c.dialed(a, b)

		// Older versions announce nothing but the address.
		f.must(twin.member.post(f.ctx, a.member.ID(), "/peers", []byte(twin.opt.Listen), new(known)))
		c.dialed(a, b)

		// The copy is outdated, also while the member is down and the others have restarted without quorum.
		for _, n := range f.nodes {
			n.stop()
		}
		a.start()
		twin.refusedAsCopy("newer cluster state")
		c.dialed(a)

		c.start()
		f.must(a.set("served", "by two of three"))
	})
}

func TestCopyCannotJoinInPlaceOfTheMember(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 2)
		a, b := f.nodes[0], f.nodes[1]
		twin := b.clone()
		_, err := Leave(twin.opt.Dir)
		f.must(err)
		token, err := a.member.NewToken(f.ctx, time.Hour, false)
		f.must(err)
		// The member's lease must not expire, which would free its place.
		b.stop()
		b.opt.Lease = meta.MaxLease
		b.start()
		f.until("a long lease", func() bool { return a.member.State().Lease(b.member.ID()).Length == meta.MaxLease })
		joined := make(chan error)
		go func() { joined <- f.apply(twin.opt, uuid.Nil, token) }()
		f.until("an answer", func() bool {
			select {
			case err = <-joined:
				return true
			case b.member.renew <- struct{}{}:
			default:
			}
			return false
		})
		if !errors.Is(err, meta.ErrRefused) || !strings.Contains(err.Error(), "is running at "+b.opt.Listen) {
			t.Errorf("the copy's join: %v", err)
		}
		if n := a.member.State().Node(b.member.ID()); n.Server != b.member.identity().Server || n.Address != b.opt.Listen {
			t.Errorf("the member's record: %+v", n)
		}
	})
}

// A sole voter needs nobody's vote, so its copy would lead and serve.
func TestCopyOfTheOnlyVoter(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 2)
		a, b := f.nodes[0], f.nodes[1]
		twin := a.clone()
		twin.refusedAsCopy(a.opt.Listen)
		twin.stop()
		twin.opt.Advertise = a.opt.Listen // the configuration was copied too
		twin.refusedAsCopy(a.opt.Listen)
		twin.stop()

		// The member moves, and the machine that it has left comes back.
		a.stop()
		a.relocate(100)
		a.start()
		f.recorded(a, b)
		twin.relocate(a.n)
		twin.refusedAsCopy(a.opt.Listen)
		a.dialed(b)
	})
}

// The machine that a member has moved away from starts at the address that its directory names.
func TestFormerMachineComesBack(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		members, c := slices.Clone(f.nodes), f.nodes[2]
		former := c.clone()
		c.stop()
		c.relocate(100)
		c.start()
		f.recorded(members...)
		former.relocate(c.n)
		former.start()
		f.until("it is refused, and leaves Raft", func() bool {
			return errors.Is(former.member.Status().Err, ErrCopy) && former.member.engine.Load() == nil
		})
		c.dialed(members...)
	})
}

func TestNodesMove(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		a, b, c := f.nodes[0], f.nodes[1], f.nodes[2]
		f.must(a.set("a", "1"))
		move := func(to map[*node]int) {
			for _, n := range f.nodes {
				n.stop()
			}
			for n, address := range to {
				n.relocate(address)
			}
			for _, n := range f.nodes {
				n.start()
			}
		}
		move(map[*node]int{b: 101, c: 102}) // a majority
		f.recorded(f.nodes...)
		move(map[*node]int{a: 101, b: 102, c: a.n}) // each to the address of another
		f.recorded(f.nodes...)

		move(map[*node]int{a: 110, b: 111, c: 112})
		f.until("the node says what it needs", func() bool {
			s := a.member.Status()
			return s.Health == Moving && strings.Contains(s.Err.Error(), "--cluster-peers")
		})
		a.opt.Peers = []string{a.opt.Listen, b.opt.Listen, c.opt.Listen}
		a.restart()
		f.recorded(f.nodes...)

		a.opt.Peers = nil
		move(nil)
		f.settled(f.nodes...)
		if got := c.member.State().Setting("a"); got != "1" {
			t.Errorf("the setting is %q", got)
		}
	})
}
