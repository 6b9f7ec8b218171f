package main

import (
	"os"
	"strings"
	"testing"
)

func TestRunWrites(t *testing.T) {
	o := small(t)
	o.Parts.Writes, o.TierSize, o.TierTime = true, o.Size, o.Time
	o.Cases = "4 KiB.*floor, three|HTTPS"
	t.Setenv("TMPDIR", os.TempDir()) // the run changes it
	r, err := run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	noneLeft(t, o.Dir)
	complete(t, r, 2)
	if s := r.find(writeCases[1].writesID(oursHTTPS)); s == nil || s.Median.SwitchesPerOp <= 0 || !strings.Contains(r.markdown(), "downloaded at most") {
		t.Errorf("the report lacks goroutine switches or downloads:\n%s", r.markdown())
	}
	if (&target{pids: []int{os.Getpid()}}).counts(t.Context(), o.Dir).calls > 0 {
		for _, s := range r.Measurements {
			if s.Median.CallsPerOp <= 0 {
				t.Errorf("%s: no calls were counted", s.ID)
			}
		}
	}
	page, err := os.ReadFile("../../docs/reference/performance.md")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.replaceIn(string(page)); err != nil || !strings.Contains(r.markdown(), oursHTTPS) {
		t.Errorf("the report does not reach the page: %v\n%s", err, r.markdown())
	}
}
