package cluster

import (
	"sync/atomic"
	"testing"
	"time"
)

// One write of the journal stalls for longer than a lease, while all other syncs are fast. It holds
// up the renewal, so the node needs extensions. It gets them only for a limited time.
func TestOneStalledJournalWriteExtendsTheLease(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		leader := f.leader(f.nodes...)
		owner, other := without(f.nodes, leader)[0], without(f.nodes, leader)[1]
		var since atomic.Pointer[time.Time]
		owner.opt.StallAfter = 2 * owner.opt.Lease
		owner.opt.Stalled = func() time.Duration {
			if began := since.Load(); began != nil {
				return time.Since(*began)
			}
			return 0
		}
		owner.restart()
		f.settled(f.nodes...)
		m, v := owner.member, f.volume("v", owner, leader, other)

		began := time.Now()
		since.Store(&began)
		for time.Since(began) < 4*owner.opt.Lease {
			if !m.Serves(v, 1) {
				t.Fatalf("the lease has ended %v after the stall began", time.Since(began))
			}
			if time.Since(began) > 2*owner.opt.Lease {
				since.Store(nil)
			}
			time.Sleep(heartbeat / 10)
		}

		since.Store(new(time.Now()))
		time.Sleep(owner.opt.slowNodeTimeout() + heartbeat)
		if m.Serves(v, 1) {
			t.Error("a node whose journal hangs keeps its lease")
		}
		f.takenOver(v, []*node{leader, other})
	})
}
