package main

import (
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

func TestRunFailovers(t *testing.T) {
	testtier.Long.Only(t)
	o := small(t)
	o.Parts.Steady, o.Cases, o.Rounds = true, "failover", 2
	r, err := run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	noneLeft(t, o.Dir)
	for _, key := range []string{"failover-quiet", "failover-busy"} {
		s := r.series(workloadOf(key), failover)
		if len(s.Samples) != 1 || s.Median.Operations != uint64(o.Size>>20) {
			t.Errorf("%s: want one read of the whole volume: %+v", key, s.Samples)
		}
	}
}
