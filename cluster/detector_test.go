package cluster

import (
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
)

func (n *node) expectSilent(when string, want ...uuid.UUID) {
	n.f.Helper()
	if got, _ := n.member.Silent(); !slices.Equal(got, want) {
		n.f.Fatalf("%s: node %d finds %v silent, want %v", when, n.n, got, want)
	}
}

func TestSilenceFollowsEachLease(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		followers := without(f.nodes, f.leader(f.nodes...))
		observer, victim := followers[0], followers[1]
		for _, lease := range []time.Duration{victim.opt.Lease, 3 * victim.opt.Lease} {
			victim.opt.Lease = lease
			victim.restart()
			f.settled(f.nodes...)
			time.Sleep(2 * lease)
			observer.expectSilent("between idle followers")
			victim.isolate(true)
			time.Sleep(lease / 2)
			observer.expectSilent("after half a lease")
			time.Sleep(lease/4 + heartbeat/2)
			observer.expectSilent("after three quarters", victim.member.ID())
			time.Sleep(lease)
			victim.expectSilent("without a majority")
			victim.isolate(false)
			f.until("it is heard again", func() bool { silent, _ := observer.member.Silent(); return len(silent) == 0 })
		}
	})
}

func TestSlowNodeOutlastsItsLease(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		leader := f.leader(f.nodes...)
		slow := without(f.nodes, leader)[0]
		slow.opt.Lease = 4 * heartbeat
		slow.restart()
		f.settled(f.nodes...)
		slow.stalled.Store(int64(time.Hour))
		f.until("the expiry", func() bool { return leader.member.State().Lease(slow.member.ID()).Expired })
		if took, want := time.Since(slow.member.Lease().From), leader.opt.slowNodeTimeout(); took < want || took > want+heartbeat {
			t.Errorf("the lease expired after %v, want %v", took, want)
		}
		before, _ := slow.member.LeastMargin()
		slow.stalled.Store(0)
		f.settled(f.nodes...)
		if after, _ := slow.member.LeastMargin(); before < 0 || after > -4*heartbeat {
			t.Errorf("the least margin went from %v to %v", before, after)
		}
	})
}

func TestFailedLogCostsOnlyTheLease(t *testing.T) {
	t.Run("follower", func(t *testing.T) { failLog(t, false) })
	t.Run("leader", func(t *testing.T) { failLog(t, true) })
}

func failLog(t *testing.T, leads bool) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		for _, n := range f.nodes {
			n.opt.Lease = 4 * heartbeat
			n.restart()
			f.settled(f.nodes...)
		}
		victim := f.leader(f.nodes...)
		if !leads {
			victim = without(f.nodes, victim)[0]
		}
		observer, began := without(f.nodes, victim)[0], time.Now()
		victim.disk.fail()
		f.until("the expiry", func() bool { return observer.member.State().Lease(victim.member.ID()).Expired })
		// Its last renewal may begin a quarter of a lease after the failure.
		if took, want := time.Since(began), grace(victim.opt.Lease)+victim.opt.Lease/4+heartbeat/2; took > want {
			t.Errorf("the lease expired after %v, want at most %v", took, want)
		}
		if !victim.member.MayBeReplaced() {
			t.Error("the node keeps its hosts")
		}
	})
}
