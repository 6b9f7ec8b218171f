package main

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestWaitsForItsOwnCollectionOnly(t *testing.T) {
	written := time.Unix(1000, 0)
	at := func(seconds time.Duration) time.Time { return written.Add(seconds * time.Second) }
	for _, c := range []struct {
		name string
		job  api.Job
		now  time.Time
		want bool
	}{
		{"nothing to do", api.Job{Name: "collection"}, at(0), false},
		{"the idle cycle is to come", api.Job{Name: "collection", NextRun: at(10)}, at(0), true},
		{"it runs for long", api.Job{Name: "collection", RunningSince: at(10)}, at(60), true},
		{"another cycle follows", api.Job{Name: "collection", NextRun: at(61)}, at(60), true},
		{"only a grace period is left", api.Job{Name: "collection", NextRun: at(71)}, at(60), false},
		{"another job runs", api.Job{Name: "scrub", RunningSince: at(0)}, at(0), false},
	} {
		if got := pending([]api.Job{c.job}, "collection", written.Add(idleCycleDelay), c.now); got != c.want {
			t.Errorf("%s: pending is %v", c.name, got)
		}
	}
}
