package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
)

// withLongLease slows all journals until a follower has a long lease. endStall returns once
// that node has the usual pace again.
func withLongLease(t *testing.T) (f *farm, n *node, endStall func()) {
	f = founded(t, 3)
	n = without(f.nodes, f.leader(f.nodes...))[0]
	stall, end := context.WithCancel(t.Context())
	for _, x := range f.nodes {
		go func() {
			for stall.Err() == nil {
				_ = x.member.pace.journal.measure(1, func() error { return backoff.Sleep(stall, 2*time.Second) })
			}
			for range x.member.pace.journal.samples {
				_ = x.member.pace.journal.measure(1, func() error { return nil })
			}
		}()
	}
	f.until("a long lease", func() bool { return n.member.Lease().Left(time.Now()) >= 20*n.opt.Lease })
	return f, n, func() {
		end()
		f.until("the usual pace", func() bool { return n.member.leaseLength() == n.opt.Lease })
	}
}

func TestLeaseShrinksWithThePace(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		_, n, endStall := withLongLease(t)
		m := n.member
		endStall()
		time.Sleep(heartbeat)
		if left := m.Lease().Left(time.Now()); left <= 0 || left > n.opt.Lease {
			t.Errorf("%v is left of the lease, want up to %v", left, n.opt.Lease)
		}
		if recorded := m.State().Lease(m.ID()).Length; recorded != n.opt.Lease {
			t.Errorf("the cluster would wait %v, want %v", recorded, n.opt.Lease)
		}
	})
}

// Another entry overtakes a follower's renewal, which therefore waits for two slow appends.
func TestLateRenewalStillGivesItsLease(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f, n, endStall := withLongLease(t)
		defer endStall()
		m, leader := n.member, f.leader(f.nodes...)
		for _, x := range f.nodes {
			f.until("the longest lease", func() bool { return x.member.Lease().Length == Pace(2*time.Second).Lease(0) })
		}
		held := m.Lease()
		f.until("a regular round of renewals", func() bool { return m.Lease() != held })
		time.Sleep(time.Second)

		commit, asked := m.Pace().Commit(0), time.Now()
		f.slowDown(commit*9/16, n)
		m.renewSoon()
		time.Sleep(heartbeat / 64) // the leader is waiting for the other nodes' renewals
		f.must(leader.set("overtakes", "yes"))
		time.Sleep(commit * 3 / 4)
		f.slowDown(0, n)
		time.Sleep(time.Until(asked.Add(commit + heartbeat)))
		if m.Lease().From.Equal(asked) {
			t.Fatal("the renewal was not late")
		}

		n.stalled.Store(int64(time.Hour)) // no further renewal is sent
		defer n.stalled.Store(0)
		time.Sleep(commit / 4)
		if from := m.Lease().From; !from.Equal(asked) {
			t.Errorf("the lease counts from %v, want that of the renewal at %v", from, asked)
		}
	})
}

// M6: the cluster decides a short renewal, and its holder is cut off before it hears of that.
func TestUnansweredRenewalLeavesOneOwner(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f, n, endStall := withLongLease(t)
		m, others := n.member, without(f.nodes, n)
		v, leader := f.volume("v", n, others[0], others[1]), f.leader(f.nodes...).member

		// No renewal is sent while the pace falls, so the next one is the first short one.
		n.stalled.Store(int64(time.Hour))
		endStall()
		long := m.Lease()
		release := n.disk.stall() // it cannot apply the renewal
		defer release()
		n.stalled.Store(0)
		f.until("the short renewal", func() bool { return leader.State().Lease(m.ID()).Length == n.opt.Lease })
		n.isolate(true)

		f.takenOver(v, others)
		if !long.Holds(time.Now()) {
			t.Fatal("the takeover waited for the long lease")
		}
		if m.Serves(v, 1) {
			t.Error("two nodes serve the volume")
		}
	})
}

// A node that was suspended has lost its lease by the wall clock only. Giving time back must not revive it.
func TestShorteningKeepsTheStartOfALease(t *testing.T) {
	var m Member
	from := time.Now()
	m.lease.Store(&Lease{From: from, Length: time.Minute})
	m.shortenTo(Lease{From: from.Add(10 * time.Second), Length: 2 * time.Second})
	want := Lease{From: from, Length: 12 * time.Second}
	if got := m.Lease(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	m.shortenTo(Lease{From: from.Add(11 * time.Second), Length: 2 * time.Second})
	if got := m.Lease(); got != want {
		t.Errorf("a request lengthened the lease to %+v", got)
	}
}
