package replication

import (
	"testing"
	"time"
)

func TestVolumeThatNoMemberMayOwnMovesSlowly(t *testing.T) {
	a, b := NodeID{1}, NodeID{2}
	c := Config{Version: 1, Epoch: 1, Owner: a, InSync: []Member{{a, Incarnation{1}}, {b, Incarnation{2}}}}
	nodes := []*Node{New(a, State{Incarnation: Incarnation{3}}, Options{}), New(b, State{Incarnation: Incarnation{4}}, Options{})}
	const seconds = 10
	const limit = 2*seconds + 2
	moves := 0
	for now := time.Duration(0); now < seconds*time.Second; now += 100 * time.Millisecond {
		for moved := true; moved && moves <= limit; {
			moved = false
			for _, n := range nodes {
				n.Tick(now)
				n.Configured(c)
				if change := n.Ready().Change; change != nil {
					c.Version, c.Epoch, c.Owner = c.Version+1, c.Epoch+1, change.Owner
					moved, moves = true, moves+1
				}
			}
		}
		if now == 0 && moves == 0 {
			t.Error("the first move is delayed")
		}
	}
	if moves < seconds || moves > limit {
		t.Errorf("%d moves in %d seconds", moves, seconds)
	}
}
