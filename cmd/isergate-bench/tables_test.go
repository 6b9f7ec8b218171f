package main

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// published returns what a report writes into the performance page.
func published(r *Report) (text string) {
	for _, s := range r.publishedSections() {
		text += s.markdown()
	}
	return text
}

func TestTablesLeadWithTheCluster(t *testing.T) {
	var r Report
	rates := map[string]float64{owner: 600, ownerISER: 900, ownerOwnClient: 450, tenth: 300, failover: 1, peerCeph: 200, releaseOwner: 400, ours: 800, ownClient: 999, peerTgt: 100}
	for _, w := range workloads {
		for _, name := range with(w.targets, w.onRequest...) {
			r.add(w, name, Sample{Operations: 1, PerSecond: rates[name], P99: 1000 - rates[name], CPUPerOp: 9000 / max(1, rates[name]), Downloaded: 0.25, Max: 2e6, OthersMax: 5e5, LeaseSeconds: 1})
		}
	}
	rest := r.markdown()
	for _, want := range []string{
		"| 8 KiB commit | 1 | 600 IOPS | 200 IOPS | 3.00 | 1.50 |",
		"| 4 KiB skewed read, cache of a tenth | 32 | 300 IOPS | 200 IOPS | 1.50 | - |",
		"| 8 KiB commit | 900 IOPS | 450 IOPS | 2.00 | 0.50 |",
		"| The leader freezes | 1 s | 2.00 s | 0.50 s |",
		"| A busy site | 25% |",
		"| 8 KiB commit beside a bulk writer | 1 | 800 IOPS | 200 µs | 900 µs | 8.00 | 0.22 | - |",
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
	for _, target := range adapterTargets {
		addAdapterRounds(&r, "hot-4k", target, Sample{PerSecond: 1, CPUPerOp: 1})
	}
	page, err := os.ReadFile("../../" + performancePage)
	if err != nil {
		t.Fatal(err)
	}
	marks := regexp.MustCompile(`<!-- bench .* begin -->`)
	measured, onPage := marks.FindAllString(r.markdown(), -1), marks.FindAllString(string(page), -1)
	slices.Sort(measured)
	slices.Sort(onPage)
	if !slices.Equal(measured, onPage) {
		t.Errorf("a run measures %q, but the page has %q", measured, onPage)
	}
	if strings.Contains(r.markdown(), " - |") {
		t.Errorf("a row lacks its comparison:\n%s", r.markdown())
	}
}

func TestLastReleaseIsOnlyPrinted(t *testing.T) {
	r := Report{Notes: []string{"The last release was not measured.", "Ceph was not measured."}}
	for _, c := range setups {
		m := Sample{Operations: 1, PerSecond: 1, CPUPerOp: 1, Max: 1e6}
		if c.released {
			m = Sample{Operations: 1, PerSecond: 777, CPUPerOp: 777, Max: 777e6}
		}
		for _, target := range c.targets {
			for _, w := range workloads {
				r.add(w, target.name, m)
			}
		}
	}
	page, printed := published(&r), r.markdown()
	for _, text := range []string{lastRelease, "777", "emptiest cache"} {
		if strings.Contains(page, text) || !strings.Contains(printed, text) {
			t.Errorf("want %q in the output only; the page gets:\n%s", text, page)
		}
	}
	if !strings.Contains(page, r.Notes[1]) {
		t.Errorf("the page lacks the note %q", r.Notes[1])
	}
}
