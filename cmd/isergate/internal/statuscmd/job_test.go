package statuscmd

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

func TestJobList(t *testing.T) {
	s := clitest.StartShell(t)
	s.OK("job list", "LAST SUCCESS", "meter", "10m")
	s.OK("job list -o json", `"name": "meter"`, `"purpose": "stores the counts`)
	s.OK("job list --failing -o json", "[]")
	s.OK("job list --failing", "No job has failed.")
	s.OK("volume create v --size 1MiB")
	s.OK("job list v", "volume-reconcile", "volume v")
	s.OK("job list meter", "meter")
	s.Exits(clitest.ExitFailed, "job list nothing", `no job has the name "nothing"`)
}

func TestVolumesShareARowOfJobs(t *testing.T) {
	early := time.Date(2026, 1, 2, 3, 4, 5, 0, time.Local)
	jobs := []api.Job{
		{Name: "scrub", Volume: "a", VolumeUUID: "1", State: api.JobFailing, FailingSince: early, Error: "no\x1b[2J\n"},
		{Name: "scrub", Volume: "b", VolumeUUID: "2", State: api.JobIdle, LastSuccess: early.Add(time.Hour)},
		{Name: "scrub", Volume: "c", VolumeUUID: "3", State: api.JobIdle, LastSuccess: early},
		{Name: "scrub", Volume: "d", VolumeUUID: "4", State: api.JobIdle},
	}
	print := func(eachVolume bool) string {
		var out strings.Builder
		printJobRows(&out, jobs, func(string) string { return "n1" }, eachVolume)
		return out.String()
	}
	got := print(false)
	if !strings.Contains(got, "scrub\t3 volumes\tn1\tidle\t-\t2026-01-02 03:04:05\t-\t-\n") || !strings.Contains(got, "volume a\tn1\tfailing") || strings.Contains(got, "\x1b") {
		t.Errorf("%q", got)
	}
	if got = print(true); strings.Count(got, "\n") != 5 {
		t.Errorf("%q", got)
	}
}
