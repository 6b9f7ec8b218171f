package main

import (
	"os"
	"strings"
	"testing"
)

func TestSummaryHasHeadlinesAndTheWeakestRow(t *testing.T) {
	r := Report{Options: Options{Rounds: 2}}
	for key, rates := range map[string][3]float64{"hot-4k": {4000, 900, 3000}, "hot-128k": {90, 100, 10}, "skewed": {50, 40, 2000}} {
		for i, target := range []string{ours, peerTgt, peerTgtAIO} {
			m := Sample{PerSecond: rates[i], MBPerSecond: rates[i]}
			addAdapterRounds(&r, key, target, m, m)
		}
	}
	for _, rate := range []float64{500, 700} {
		r.add(workloadOf("commit-alone"), owner, Sample{PerSecond: rate})
		r.add(workloadOf("commit-alone"), peerCeph, Sample{PerSecond: 200})
	}
	want := `|---|---|---|---|
| iSER, one node | 4 KiB read from memory, depth 32 | 4,000 IOPS | tgt: 3,000 IOPS |
| iSER, one node | 4 KiB skewed read, depth 32 | 50.0 IOPS | tgt: 2,000 IOPS |
| TCP, three nodes | 8 KiB write and flush, depth 1 | 600 IOPS | Ceph: 200 IOPS |

`
	if got := summary(published(&r)).markdown(); !strings.Contains(got, want) {
		t.Errorf("the summary is:\n%s\nwant the rows:\n%s", got, want)
	}
}

func TestReadmeAgreesWithThePerformancePage(t *testing.T) {
	page, err := os.ReadFile("../../" + performancePage)
	if err != nil {
		t.Fatal(err)
	}
	readme, err := os.ReadFile("../../" + readmePage)
	if err != nil {
		t.Fatal(err)
	}
	s := summary(string(page))
	if !strings.Contains(string(readme), s.markdown()) {
		t.Errorf("the README's table should be:\n%s", s.markdown())
	}
	if rows := len(s.tables[0]) - 1; rows < 5 || rows > 6 {
		t.Errorf("the summary has %d rows, want 5 headlines and at most one more", rows)
	}
}
