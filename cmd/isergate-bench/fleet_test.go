package main

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
)

func TestRunFleet(t *testing.T) {
	testtier.Long.Only(t)
	o := small(t)
	o.Parts.Fleet, o.Volumes, o.Lease = true, 20, 2*time.Second
	r, err := run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	noneLeft(t, o.Dir)
	if len(r.Fleet) != 6 { // four of creation, two of writes
		t.Errorf("%d timings:\n%s", len(r.Fleet), r.markdown())
	}
	page, err := os.ReadFile("../../docs/reference/performance.md")
	if err != nil {
		t.Fatal(err)
	}
	if text, err := r.sections()[0].replaceIn(string(page)); err != nil || !strings.Contains(text, "each of 20 volumes") {
		t.Errorf("the report does not reach the page: %v\n%s", err, r.markdown())
	}
}
