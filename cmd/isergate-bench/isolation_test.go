package main

import (
	"fmt"
	"testing"
)

func TestCoresOfNodes(t *testing.T) {
	for _, c := range []struct {
		cores coreShares
		nodes int
		want  string
	}{
		{coreShares{1, []int{0}}, 1, "[[0]]"},
		{coreShares{1, []int{0}}, 3, "[[0] [1] [1]]"},
		{coreShares{7, []int{0, 1, 2, 3, 4, 5, 6}}, 3, "[[0 1] [2 3] [4 5]]"},
	} {
		var got [][]int
		for node := range c.nodes {
			got = append(got, c.cores.of(node, c.nodes))
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("%d nodes on %+v get the cores %v, want %s", c.nodes, c.cores, got, c.want)
		}
	}
}
