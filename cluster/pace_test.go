package cluster

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

func TestMajoritySync(t *testing.T) {
	for name, c := range map[string]struct {
		reachable []time.Duration
		voters    int
		want      time.Duration
	}{
		"one slow of three":     {[]time.Duration{900, 1, 2}, 3, 2},
		"two slow of three":     {[]time.Duration{900, 1, 800}, 3, 800},
		"one slow, one down":    {[]time.Duration{900, 1}, 3, 900},
		"two slow of five":      {[]time.Duration{900, 1, 2, 800, 3}, 5, 3},
		"a sole voter":          {[]time.Duration{900}, 1, 900},
		"no voter is reachable": {nil, 3, 0},
	} {
		if got := majoritySync(c.reachable, c.voters); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
	if got := Pace(time.Hour).Lease(0); got != meta.MaxLease {
		t.Errorf("the longest lease is %v, but the state accepts %v", got, meta.MaxLease)
	}
}

// slowDown adds a delay to each write of the nodes' logs.
func (f *farm) slowDown(write time.Duration, nodes ...*node) {
	for _, n := range nodes {
		n.disk.delay.Store(int64(write))
	}
}

// A leader whose disk alone stalls is replaced as fast as if nodes did not compare their disks.
func TestOneStalledDiskDoesNotSlowThePace(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		leader := f.leader(f.nodes...)
		defer leader.disk.stall()()
		f.until("the leader writes", func() bool { return leader.member.engine.Load().disk.busy() > 0 })
		time.Sleep(leader.opt.StallAfter + heartbeat)
		if s := leader.member.Status(); s.Health != Stalled {
			t.Errorf("the leader is %s", s.Health)
		}
		for _, n := range f.nodes {
			if pace := n.member.Pace(); pace.Commit(heartbeat) > heartbeat {
				t.Errorf("the pace at node %d is %v", n.n, time.Duration(pace))
			}
		}
	})
}

// The leader's journal has no part in a commit.
func TestHungJournalOfTheLeaderLengthensNoLease(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		leader := f.leader(f.nodes...)
		_ = leader.member.pace.journal.measure(1, func() error {
			time.Sleep(40 * heartbeat)
			return nil
		})
		for _, n := range f.nodes {
			if l := n.member.Lease(); l.Length != n.opt.Lease {
				t.Errorf("node %d has a lease of %v", n.n, l.Length)
			}
		}
	})
}

// M6: an extension counts only with the promise of every node, and no leader expires it.
func TestExtension(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		leader := f.leader(f.nodes...)
		owner, other := without(f.nodes, leader)[0], without(f.nodes, leader)[1]
		m, v := owner.member, f.volume("v", owner, leader, other)
		owner.stalled.Store(int64(time.Hour)) // no more renewals
		for i := range 16 {
			if i == 8 {
				f.must(m.Transfer(f.ctx, other.member.ID()))
			}
			time.Sleep(owner.opt.Lease / 4)
			f.must(m.extendLease())
			if !m.Serves(v, 1) || leader.member.State().Lease(m.ID()).Expired {
				t.Fatalf("the lease has ended after %d extensions", i)
			}
		}

		refused := func(why string, err error) {
			t.Helper()
			if err == nil || !strings.Contains(err.Error(), why) {
				t.Errorf("got %v, want %q", err, why)
			}
		}
		all := []uuid.UUID{m.ID(), leader.member.ID(), other.member.ID()}
		refused("not asked", leader.member.promise(m.ID(), extension{time.Second, slices.Clone(all[:2])}))
		refused("invalid length", leader.member.promise(m.ID(), extension{time.Hour, all}))
		refused("not a member", leader.member.promise(uuid.New(), extension{time.Second, all}))

		before := m.Lease()
		leader.isolate(true)
		refused("deadline", m.extendLease())
		leader.isolate(false)
		if m.Lease() != before {
			t.Error("the lease was extended without one node's promise")
		}
		f.takenOver(v, []*node{leader, other})
		refused("has ended", m.extendLease())
		if m.Lease().Holds(time.Now()) {
			t.Error("an expired lease was extended")
		}
	})
}

// An older release does not tell stalls from slow syncs, and its slow disk must still lengthen leases.
func TestSyncTimesOfAnOlderReleaseCountAsSteady(t *testing.T) {
	var p paceMessage
	if err := json.Unmarshal([]byte(`{"log_ns":700,"journal_ns":900}`), &p); err != nil || p.steady() != 900 {
		t.Errorf("the steady time is %v (%v), want 900ns", p.steady(), err)
	}
}
