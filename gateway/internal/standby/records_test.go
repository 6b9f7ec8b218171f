package standby

import (
	"slices"
	"testing"

	"github.com/google/uuid"
)

func FuzzRuns(f *testing.F) {
	f.Add([]byte{0, 1, 2, 7, 9, 10, 255})
	f.Fuzz(func(t *testing.T, text []byte) {
		var lines []uint32
		for _, b := range text {
			lines = append(lines, uint32(b))
		}
		if arbitrary := runs(lines); len(arbitrary.lines()) != arbitrary.count() {
			t.Fatalf("%v has %d lines, and counts %d", arbitrary, len(arbitrary.lines()), arbitrary.count())
		}
		slices.Sort(lines)
		if lines = slices.Compact(lines); !slices.Equal(runsOf(lines).lines(), lines) {
			t.Fatalf("%v comes back as %v", lines, runsOf(lines).lines())
		}
	})
}

func TestRunsAreBounded(t *testing.T) {
	if n := (runs{0, 1<<32 - 1, 0, 1<<32 - 1}).count(); n != maxHotLines {
		t.Fatalf("%d lines", n)
	}
}

// A promotion places volumes among the nodes that are alive, and must find the warm ones.
func TestOnlyALostNodesVolumesMove(t *testing.T) {
	nodes, share := []uuid.UUID{{1}, {2}, {3}}, map[uuid.UUID]int{}
	for i := range 300 {
		volume := uuid.UUID{byte(i), byte(i >> 8)}
		node := NodeOf(volume, nodes)
		if share[node]++; node != nodes[2] && NodeOf(volume, nodes[:2]) != node {
			t.Fatalf("volume %d has moved", i)
		}
	}
	for _, node := range nodes {
		if share[node] < 70 {
			t.Fatalf("shares: %v", share)
		}
	}
}
