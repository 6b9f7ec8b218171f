package main

import (
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

func TestRunPauses(t *testing.T) {
	testtier.Long.Only(t)
	o := small(t)
	o.Parts.Steady, o.Cases, o.Lease = true, "pause", 0
	r, err := run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	noneLeft(t, o.Dir)
	if len(r.pauseTable()) != 1+len(faults) {
		t.Errorf("want a row for each fault:\n%s", r.markdown())
	}
	for w, s := range r.pauses(owner) {
		if m := s.Median; m.Max == 0 || m.OthersMax == 0 || m.LeaseSeconds == 0 {
			t.Errorf("%s: %+v", w.name, m)
		}
	}
}
