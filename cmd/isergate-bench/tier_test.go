package main

import (
	"os"
	"strings"
	"testing"

	"github.com/isergate/isergate/objectstore/s3test"
)

func TestRunTier(t *testing.T) {
	s3test.New(t, s3test.Versitygw).Stop() // skips or fails the test if there is none
	o := small(t)
	o.Parts.Tier, o.TierSize, o.TierTime = true, o.Size, o.Time
	o.Parts.Cold, o.Parts.Restart = true, true
	o.Cases = "70/30|cold|skewed"
	t.Setenv("TMPDIR", os.TempDir()) // the run changes it
	r, err := run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	noneLeft(t, o.Dir)
	complete(t, r, 4)
	if p50 := r.find(coldLoad.tierID(rawGet)).Median.P50; p50 < micros(tierDelay) {
		t.Errorf("a GET took %v µs, less than the delay", p50)
	}
	page, err := os.ReadFile("../../docs/reference/performance.md")
	if err != nil {
		t.Fatal(err)
	}
	if text, err := r.replaceIn(string(page)); err != nil || text == string(page) || !strings.Contains(r.markdown(), o.restartTask()) || !strings.Contains(r.markdown(), skewedLoad.name) || !strings.Contains(r.markdown(), coldLoad.name) {
		t.Errorf("the report does not reach the page: %v\n%s", err, r.markdown())
	}
}
