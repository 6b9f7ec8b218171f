package main

import (
	"regexp"
	"slices"
	"testing"
)

func selection(cases, targets string) (cells []string) {
	h := &harness{o: Options{Cases: cases, Targets: targets}, cases: regexp.MustCompile(cases)}
	for _, c := range setups {
		for _, x := range h.cells(c) {
			cells = append(cells, x.workload.key+" "+x.target.name)
		}
	}
	return cells
}

func TestDefaultRowsHaveTheirComparisons(t *testing.T) {
	cells := selection("", "")
	for _, w := range workloads {
		for _, name := range w.targets {
			for _, other := range []string{name, targetOf(name).peer, targetOf(name).release} {
				if other != "" && !slices.Contains(cells, w.key+" "+other) {
					t.Errorf("%s on %s needs a sample of %s", w.key, name, other)
				}
			}
		}
	}
	for _, g := range goals {
		if !slices.Contains(cells, g.key+" "+owner) {
			t.Errorf("a default run does not judge %s", g.key)
		}
	}
}

func TestReleasedNamesSelectSomething(t *testing.T) {
	for _, key := range []string{"read-memory", "read-1m", "read-skewed", "read-disk", "commit-alone", "write-4k", "write-many", "mixed", "write-64k",
		"commit-beside", "write-1m", "read-first", "pause-frozen", "pause-frozen-leader", "pause-killed", "pause-killed-leader", "pause-restarted"} {
		if selection("^"+key+"$", "") == nil {
			t.Errorf("-cases %s measures nothing", key)
		}
	}
	for _, name := range []string{"ceph", "owner", "owner-iser", "owner-own-client", "forwarded", "release-owner", "release-forwarded", "tgt", "isergate",
		"own-client", "iser", "compressible", "release", "release-iser", "full-cache", "fio", "tgt-fio"} {
		if selection("", name) == nil || len(selection("write-64k", name)) != 1 {
			t.Errorf("-targets %s measures nothing", name)
		}
	}
}
