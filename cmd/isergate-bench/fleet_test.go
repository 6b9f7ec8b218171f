package main

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/s3test"
)

func TestRunFleet(t *testing.T) {
	testtier.Long.Only(t)
	s3test.New(t, s3test.Versitygw).Stop() // skips or fails the test if there is none
	o := small(t)
	o.Parts.Fleet, o.TierSize, o.Volumes, o.Lease = true, o.Size, 20, 2*time.Second
	t.Setenv("TMPDIR", os.TempDir()) // the run changes it
	r, err := run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	noneLeft(t, o.Dir)
	if len(r.Fleet) != 13 { // four of creation, three of writes, the restore, three of the standby, the switch and the boot storm
		t.Errorf("%d timings:\n%s", len(r.Fleet), r.markdown())
	}
	page, err := os.ReadFile("../../docs/reference/performance.md")
	if err != nil {
		t.Fatal(err)
	}
	if text, err := r.replaceIn(string(page)); err != nil || !strings.Contains(text, "restore --all of 4 volumes") {
		t.Errorf("the report does not reach the page: %v\n%s", err, r.markdown())
	}
}
