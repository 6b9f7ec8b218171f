package main

import "testing"

func FuzzMetricsSum(f *testing.F) {
	const text = "# TYPE a counter\na{op=\"get\"} 1e3\na{op=\"put\"} 2\na_total{op=\"get\"} 4\n"
	if all, gets := metrics(text).sum("a"), metrics(text).sum("a", `op="get"`); all != 1002 || gets != 1000 {
		f.Errorf("sums of %v and %v, want 1002 and 1000", all, gets)
	}
	f.Add(text)
	f.Fuzz(func(_ *testing.T, text string) { metrics(text).sum("a") })
}
