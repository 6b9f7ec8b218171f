package main

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestTablesLeadWithTheCluster(t *testing.T) {
	var r Report
	rates := map[string]float64{owner: 600, ownerISER: 900, ownerOwnClient: 450, tenth: 300, failover: 1, peerCeph: 200, releaseOwner: 400, ours: 800, ownClient: 999, peerTgt: 100}
	for _, w := range workloads {
		for _, name := range with(w.targets, w.onRequest...) {
			r.add(w, name, Sample{Operations: 1, PerSecond: rates[name], P99: 1000 - rates[name], CPUPerOp: 9000 / max(1, rates[name]), Downloaded: 0.25, Max: 2e6, OthersMax: 5e5, LeaseSeconds: 1})
		}
	}
	rest := r.markdown() + r.steadySummary().markdown()
	for _, want := range []string{
		"| 8 KiB commit | 1 | 600 IOPS | 200 IOPS | 3.00 | 1.50 |",
		"| 4 KiB skewed read, cache of a tenth | 32 | 300 IOPS | 200 IOPS | 1.50 | - |",
		"| 8 KiB commit | 900 IOPS | 450 IOPS | 2.00 | 0.50 |",
		"| The leader freezes | 1 s | 2.00 s | 0.50 s |",
		"| A busy site | 25% |",
		"| 8 KiB commit beside a bulk writer | 1 | 800 IOPS | 200 µs | 900 µs | 8.00 | 0.22 | - |",
		"| 3 | 8 KiB commit | 1 | 600 IOPS | 3.00 |",
		"| 1 | 8 KiB commit | 1 | 800 IOPS | 8.00 |",
		"| 8 KiB commit | 900 IOPS | 450 IOPS | 2.00 | 0.50 |\n",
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
	for _, s := range r.publishedSections() {
		if _, err := s.replaceIn(string(page)); err != nil {
			t.Error(err)
		}
	}
}

func TestFiguresRewriteEveryRow(t *testing.T) {
	r := Report{Fleet: []*Timing{{fleetFailover, 1}}}
	h := &harness{o: Options{allPublished: true}, cases: regexp.MustCompile("")}
	for _, c := range setups {
		for _, x := range h.cells(c) {
			r.add(x.workload, x.target.name, Sample{Operations: 1, PerSecond: 1, P99: 1, CPUPerOp: 1, ClientCPUPerOp: 1, Max: 1, LeaseSeconds: 1})
		}
	}
	page, err := os.ReadFile("../../" + performancePage)
	if err != nil {
		t.Fatal(err)
	}
	marks := regexp.MustCompile(`<!-- bench .* begin -->`)
	measured, published := marks.FindAllString(r.markdown(), -1), marks.FindAllString(string(page), -1)
	if !slices.Equal(measured, published) {
		t.Errorf("a run measures %q, but the page has %q", measured, published)
	}
	if strings.Contains(r.markdown(), " - |") {
		t.Errorf("a row lacks its comparison:\n%s", r.markdown())
	}
}
