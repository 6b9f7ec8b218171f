package cache

import (
	"fmt"
	"time"
)

// stallAfter is how long destage may have work due without completing any. It exceeds the timeout
// of an S3 request, so that a failure with a known cause is reported first.
const stallAfter = 2 * time.Minute

// stall detects destage that makes no progress, even if no request fails. Volume.mu guards it.
type stall struct {
	drained   int64     // destager.drained at the last check
	since     time.Time // of the last check that found progress or nothing to do
	active    bool
	announced bool
}

// DestageStalled reports whether writes have been due for upload for two minutes and none has
// reached the bucket. Waiting for the bandwidth limit does not count.
func (v *Volume) DestageStalled() bool {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.inflow.stall.active
}

// checkStall announces the start and the end of a stall. It waits for neither disk nor bucket.
func (v *Volume) checkStall(now time.Time) {
	oldest, drained, serving := v.destage.oldest(), v.destage.drained.Load(), v.serving() == nil
	due := serving && !oldest.IsZero() && now.Sub(oldest) >= v.e.opt.MaxObjectAge
	paced := len(v.e.pacer.line) > 0

	v.mu.Lock()
	s := &v.inflow.stall
	before := *s
	if !due || drained != s.drained || s.since.IsZero() || paced && !s.active {
		*s = stall{drained: drained, since: now}
	} else if now.Sub(s.since) >= stallAfter {
		s.active = true
		s.announced = s.announced || v.trouble.at.IsZero() // otherwise destage_failing was raised
	}
	announced := s.announced
	v.mu.Unlock()

	lasted := now.Sub(before.since).Round(time.Second)
	switch {
	case announced && !before.announced:
		v.event("warning", "destage_stalled", fmt.Sprintf("no writes have reached the bucket for %s: check the store or its mount, the network and the journal's disk", lasted))
	case !announced && before.announced && serving:
		v.event("info", "destage_works", fmt.Sprintf("destage resumed after %s", lasted))
	}
}
