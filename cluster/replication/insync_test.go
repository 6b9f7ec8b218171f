package replication

import (
	"slices"
	"testing"
	"time"
)

func TestReplicaThatKeepsLeavingWaitsLonger(t *testing.T) {
	s := new(scenario)
	s.start(0)
	s.settle()
	owner := s.nodes[0]
	second := func() {
		s.now += time.Second
		for _, a := range s.nodes {
			a.Tick(s.now)
		}
		owner.Leased(1, s.now+simLease)
		s.settle()
	}
	until := func(inSync int) (seconds int) {
		for ; len(s.reg.newest().InSync) != inSync && seconds < 1000; seconds++ {
			second()
		}
		return seconds
	}
	var waits []int
	for _, stays := range []int{5, 5, 5, 5, 5, 5, 130} {
		for range stays {
			second()
		}
		owner.Disconnected(simID(2))
		until(2)
		owner.Connected(simID(2))
		s.settle()
		waits = append(waits, until(3))
	}
	if want := []int{10, 10, 20, 40, 80, 80, 10}; !slices.Equal(waits, want) {
		t.Errorf("the replica returned after %v s, want %v", waits, want)
	}
}

// A replica restarts faster than the cluster decides on the owner's proposal to drop it.
func TestProgressShowsAPendingRemoval(t *testing.T) {
	s := new(scenario)
	s.start(0)
	s.settle()
	owner := s.nodes[0]
	leaving := func() bool { return slices.ContainsFunc(owner.Progress(), func(p Progress) bool { return p.Leaving }) }
	if leaving() {
		t.Fatalf("before the restart: %+v", owner.Progress())
	}
	owner.Disconnected(simID(2))
	owner.Absent(simID(2))
	owner.Tick(s.now + time.Millisecond)
	owner.Connected(simID(2))
	if !leaving() {
		t.Fatalf("while the proposal is in flight: %+v", owner.Progress())
	}
	if s.settle(); leaving() {
		t.Errorf("after the decision: %+v", owner.Progress())
	}
}
