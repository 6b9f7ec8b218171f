package workingset

import (
	"slices"
	"testing"
	"time"
)

// A host's probes of the first block make each job look like a start.
func TestJobsAfterProbesLeaveTheBoot(t *testing.T) {
	var boot []uint32
	for i := range uint32(50) {
		boot = append(boot, lineRange(i*50, 4)...)
	}
	for _, jobLines := range []uint32{96, 300} { // less than the boot, and more
		for before := range uint32(5) {
			h := newHost()
			for i := range before + 4 {
				if i == before {
					h.read(boot...)
				} else {
					h.read(0)
					h.read(lineRange(100000*(i+1), jobLines)...)
				}
				h.wait(time.Hour)
			}
			if !slices.ContainsFunc(h.Starts(), func(s []uint32) bool { return slices.Equal(s, boot) }) {
				t.Errorf("jobs of %d lines have displaced a boot that followed %d of them", jobLines, before)
			}
		}
	}
}

func TestDisplacedStartBecomesRecent(t *testing.T) {
	h := newHost()
	var all []uint32
	for i := range uint32(3 * maxStarts) {
		job := append([]uint32{0}, lineRange(1000*(i+1), 100)...)
		all = append(all, job...)
		h.read(job...)
		h.wait(time.Hour)
	}
	listed := List{Starts: h.Starts(), Recent: h.Recent()}.Once()
	if missing := listed.appendOthers(nil, all); len(missing) > 0 {
		t.Errorf("%d lines are in neither a start nor the recent lines", len(missing))
	}
}
