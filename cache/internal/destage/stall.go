package destage

import (
	"fmt"
	"time"
)

// stallAfter is how long destage may have work due without completing any. It exceeds the timeout
// of an S3 request, so that a failure with a known cause is reported first.
const stallAfter = 2 * time.Minute

// stall detects destage that makes no progress, even if no request fails. Destager.mu guards it.
type stall struct {
	drained   int64     // Destager.drained at the last check
	since     time.Time // of the last check that found progress or nothing to do
	active    bool
	announced bool
}

// Stalled reports whether the last CheckStall found a stall.
func (d *Destager) Stalled() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.stall.active
}

// CheckStall announces the start and the end of a stall. It waits for neither disk nor bucket.
func (d *Destager) CheckStall(now time.Time) {
	oldest, drained, serving := d.Oldest(), d.drained.Load(), d.env.Serving() == nil
	maxAge, _ := d.ages()
	due := serving && !oldest.IsZero() && now.Sub(oldest) >= maxAge
	paced := d.env.Pacer.Busy()

	d.mu.Lock()
	s := &d.stall
	before := *s
	if !due || drained != s.drained || s.since.IsZero() || paced && !s.active {
		*s = stall{drained: drained, since: now}
	} else if now.Sub(s.since) >= stallAfter {
		s.active = true
		s.announced = s.announced || d.failure.announced.IsZero() // otherwise destage_failing was raised
	}
	announced := s.announced
	d.mu.Unlock()

	lasted := now.Sub(before.since).Round(time.Second)
	switch {
	case announced && !before.announced:
		d.env.Event("warning", "destage_stalled", fmt.Sprintf("no writes have reached the bucket for %s: check the store or its mount, the network and the journal's disk", lasted))
	case !announced && before.announced && serving:
		d.env.Event("info", "destage_works", fmt.Sprintf("destage resumed after %s", lasted))
	}
}

// Advancing reports whether uploads to the volume's bucket have moved data in the last while, or wait
// for the upload limit. The volumes take turns, so each one's wait will then end.
func (d *Destager) Advancing(while time.Duration) bool {
	return !d.Failing() && (d.home.Uploading.Within(while) || d.env.Pacer.Busy())
}
