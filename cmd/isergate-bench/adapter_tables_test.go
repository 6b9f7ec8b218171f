package main

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func addAdapterRounds(r *Report, key, target string, samples ...Sample) {
	for _, m := range samples {
		r.add(adapterLoads[slices.Index(adapterKeys(), key)].workload, target, m)
	}
}

func TestAdapterRegressions(t *testing.T) {
	last := Sample{PerSecond: 100, CPUPerOp: 10}
	costly, slow, better := Sample{PerSecond: 100, CPUPerOp: 12}, Sample{PerSecond: 80, CPUPerOp: 10}, Sample{PerSecond: 200, CPUPerOp: 5}
	r := Report{Options: Options{Rounds: 3}}
	for key, rounds := range map[string][]Sample{
		"hot-4k":   {costly, costly, costly},
		"hot-128k": {costly, last, costly},
		"hot-1m":   {better, better, better},
		"lone":     {slow, slow, slow}, // the host sets its rate
		"skewed":   {slow, slow, slow},
	} {
		addAdapterRounds(&r, key, ours, rounds...)
		addAdapterRounds(&r, key, release, last, last, last)
	}
	if got, want := r.adapterRoundsSection().about[0], ": hot-4k, skewed."; !strings.HasSuffix(got, want) {
		t.Errorf("the verdict is %q, want it to end in %q", got, want)
	}
}

func TestAdapterTables(t *testing.T) {
	var r Report
	for target, cpu := range map[string]float64{ours: 3, peerTgt: 12, peerTgtAIO: 2, release: 6} {
		addAdapterRounds(&r, "hot-4k", target, Sample{CPUPerOp: cpu, PerSecond: 600 / cpu})
	}
	old, err := os.ReadFile("../../" + performancePage)
	if err != nil {
		t.Fatal(err)
	}
	page := string(old)
	for _, s := range r.publishedSections() {
		if page, err = s.replaceIn(page); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []string{
		"| 4 KiB hot read, depth 32 | CPU, µs | 3.00 | 12.0 | 2.00 | 0.25 | 1.50 |\n",
		"| 4 KiB hot read, depth 32 | IOPS | 200 | 50.0 | 300 | 4.00 | 0.67 |\n",
	} {
		if !strings.Contains(page, want) {
			t.Errorf("the page lacks %q; the report is:\n%s", want, r.markdown())
		}
	}
	if got, want := r.adapterGoalTable()[1][2:], []string{peerTgtAIO, "1.50", "1.50", "at most 1", "missed"}; !slices.Equal(got, want) {
		t.Errorf("the goal's row ends in %q, want %q", got, want)
	}
}
