package main

import (
	"fmt"
	"strings"
	"testing"
)

func TestAgeingNeedsEvidenceFromEachNode(t *testing.T) {
	aged := cacheState{fill: 0.9, written: 160, compacted: 1}
	for _, c := range []struct {
		name           string
		owner, replica cacheState
		want           string
	}{
		{"aged", aged, cacheState{fill: 0.9, written: 160}, "<nil>"},
		{"half full", aged, cacheState{fill: 0.5, written: 160}, "node 2 is not full"},
		{"only the journal writes", aged, cacheState{fill: 0.9, written: 106}, "node 2 does not compact"},
		{"the cache grows", aged, cacheState{fill: 0.9, written: 206, files: 100}, "node 2 does not compact"},
		{"no collection", cacheState{fill: 0.9, written: 160}, aged, "bucket"},
	} {
		if _, missing := compacting(make([]cacheState, 2), []cacheState{c.owner, c.replica}, 100); !strings.Contains(fmt.Sprint(missing), c.want) {
			t.Errorf("%s: %v, want %s", c.name, missing, c.want)
		}
	}
}
