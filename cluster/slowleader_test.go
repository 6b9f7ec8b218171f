package cluster

import (
	"testing"
	"time"
)

func TestLeaderThatAloneIsSlowYields(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		slow := f.leader(f.nodes...)
		f.slowDown(3*heartbeat, slow)
		for began := time.Now(); time.Since(began) < 3*slow.opt.Lease; time.Sleep(heartbeat / 10) {
			for _, n := range f.nodes {
				l := n.member.Lease()
				lapsed := n != slow && !l.Holds(time.Now())
				if lapsed || l.Length > n.opt.Lease {
					t.Fatalf("after %v, node %d has %v left of %v", time.Since(began), n.n, l.Left(time.Now()), l.Length)
				}
			}
		}
		if f.leader(f.nodes...) == slow {
			t.Error("the slow node still leads")
		}
	})
}

func TestLeaderStaysUnlessItAloneKeepsBeingSlow(t *testing.T) {
	for name, fault := range map[string]func(f *farm, leader *node){
		"one slow write": func(f *farm, leader *node) {
			f.slowDown(3*heartbeat, leader)
			f.until("a slow write", func() bool { return leader.member.engine.Load().disk.busy() > heartbeat })
			f.slowDown(0, leader)
		},
		"the only other voter online is fast": func(f *farm, leader *node) {
			without(f.nodes, leader)[0].stop()
			f.slowDown(3*heartbeat, leader)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inSimulatedTime(t, func(t *testing.T) {
				f := founded(t, 3)
				leader := f.leader(f.nodes...)
				term := leader.raft().CurrentTerm()
				fault(f, leader)
				time.Sleep(5 * leader.opt.Lease)
				if now := leader.raft().CurrentTerm(); now != term {
					t.Errorf("term %d became %d", term, now)
				}
			})
		})
	}
}
