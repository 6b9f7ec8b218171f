package main

import (
	"strings"
	"testing"
)

func TestRegressionNeedsEveryRound(t *testing.T) {
	for _, c := range []struct {
		ratios []float64
		want   string
	}{
		{[]float64{0.89, 0.5, 0.7}, "SLOWER"},
		{[]float64{0.5, 0.9, 0.5}, "ok: over 10% slower in 2 of 3"},
		{[]float64{1, 2, 1}, "ok: over 10% slower in 0 of 3"},
		{[]float64{0.5, 0.5}, "undecided"},
		{nil, "not compared"},
	} {
		got, regressed := regression(c.ratios, 3)
		if !strings.HasPrefix(got, c.want) || regressed != (c.want == "SLOWER") {
			t.Errorf("%v: %s, %v; want %s", c.ratios, got, regressed, c.want)
		}
	}
}

func TestReportJudgesEachRound(t *testing.T) {
	r := Report{Options: Options{Rounds: 3}}
	commit, large := workloadOf("commit-alone"), workloadOf("write-1m")
	for round, rate := range []float64{300, 200, 280} {
		r.add(commit, owner, Sample{PerSecond: rate, P99: 80, Unsteady: round == 1})
		r.add(commit, peerCeph, Sample{PerSecond: 100, P99: 100})
		r.add(commit, releaseOwner, Sample{PerSecond: 400})
		r.add(large, owner, Sample{PerSecond: rate, CPUPerOp: 60, DiskWritten: 4, DiskRead: rate / 200, Stolen: 0.25, Disturbed: round == 2})
		r.add(large, releaseOwner, Sample{PerSecond: 250, CPUPerOp: 100})
		r.add(large, tenth, Sample{PerSecond: rate, Unsteady: round != 1})
	}
	var b strings.Builder
	if err := r.text(&b); err != nil {
		t.Fatal(err)
	}
	text := strings.Join(strings.Fields(b.String()), " ")
	for _, want := range []string{
		"8 KiB commit 1 280 IOPS (200–300) 100 IOPS (100–100) 2.80 (2.00–3.00) 0.70 (0.50–0.75)",
		"8 KiB commit owner 3.00, 2.00, 2.80 0.75, 0.50, 0.70 0%, 0%, 0% SLOWER",
		"1 MiB sequential write owner - 1.20, 0.80, 1.12 25%, 25%, 25% ok",
		"1 MiB sequential write tenth - - 0%, 0%, 0% not compared",
		"2 of 3 rows were compared with the last release in every round. 1 of those",
		"rate vs. Ceph 3.00, 2.00, 2.80 2.80 at least 2.7 met",
		"p99 vs. Ceph 0.80, 0.80, 0.80 0.80 at most 0.7 missed",
		"rate vs. Ceph - - at least 1 not measured",
		"all disks 5.50, 5.00, 5.40 5.40 at most 5 missed",
		"CPU vs. last release 0.60, 0.60, 0.60 0.60 at most 0.7 met",
		"steady: 8 KiB commit on `owner` in round 2; 1 MiB sequential write on `tenth` in rounds 1, 3.",
		"3 attempts: 1 MiB sequential write on `owner` in round 3 (25%).",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the report lacks %q", want)
		}
	}
	if t.Failed() {
		t.Log(b.String())
	}
	if page := published(&r); strings.Contains(page, "in round") {
		t.Errorf("the page should not name single samples:\n%s", page)
	}
}
