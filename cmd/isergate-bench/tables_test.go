package main

import (
	"os"
	"strings"
	"testing"
)

func TestTablesLeadWithTheCluster(t *testing.T) {
	var r Report
	rates := map[string]float64{owner: 600, ownerISER: 900, peerCeph: 200, releaseOwner: 400, ours: 800, ownClient: 999, peerTgt: 100}
	for _, w := range workloads {
		for _, name := range w.targets {
			r.add(w, name, Sample{Operations: 1, PerSecond: rates[name], P99: 1000 - rates[name], Max: 2e6, OthersMax: 5e5, LeaseSeconds: 1}, nil)
		}
	}
	rest := r.markdown() + r.steadySummary().markdown()
	for _, want := range []string{
		"| 8 KiB commit | 1 | 900 IOPS | 600 IOPS | 200 IOPS | 3.00 | 1.50 |",
		"| The leader freezes | 1 s | 2.00 s | 0.50 s |",
		"| 8 KiB commit beside a bulk writer | 1 | 800 IOPS | 200 µs | 900 µs | 8.00 | 0.22 | - |",
		"| 3 | 8 KiB commit | 1 | 900 IOPS | 600 IOPS | 3.00 |",
		"| 1 | 8 KiB commit | 1 | - | 800 IOPS | 8.00 |",
	} {
		_, after, found := strings.Cut(rest, want)
		if !found {
			t.Fatalf("want %q in:\n%s", want, rest)
		}
		rest = after
	}
	page, err := os.ReadFile("../../" + performancePage)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range r.sections() {
		if _, err := s.replaceIn(string(page)); err != nil {
			t.Error(err)
		}
	}
}
