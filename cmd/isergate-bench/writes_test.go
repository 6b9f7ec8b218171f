package main

import (
	"os"
	"strings"
	"testing"
)

func TestRunWrites(t *testing.T) {
	o := small(t)
	o.Parts.Writes, o.TierSize, o.TierTime = true, o.Size, o.Time
	o.Cases = "floor|HTTPS"
	t.Setenv("TMPDIR", os.TempDir()) // the run changes it
	r, err := run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	noneLeft(t, o.Dir)
	complete(t, r, 3)
	if counted, _ := (&target{pid: os.Getpid()}).ioCounts(o.Dir); counted > 0 {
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
