package destage

import (
	"fmt"
	"time"
)

const (
	// uploadAllowance is how long the upload may take for a volume without a recovery point of its
	// own. Its uploads begin at Options.MaxObjectAge, so they always end later than that.
	uploadAllowance = 10 * time.Second
	// metFor is how long a recovery point must be met before another miss counts as a new one.
	metFor = time.Minute
)

// misses tracks a missed recovery point. Destager.mu guards it.
type misses struct {
	since time.Time // zero while the last check found it met
	last  time.Time // of the last check that found it missed; zero after metFor
	count int64
}

// UploadAge returns the age at which a partly filled object is uploaded under a recovery point. It
// leaves time for the upload to finish.
func UploadAge(recoveryPoint time.Duration) time.Duration {
	return recoveryPoint - min(max(recoveryPoint/10, time.Second), recoveryPoint/2, 30*time.Second)
}

// agesLocked returns the age at which dirty data is uploaded, and the age that it must not exceed.
func (d *Destager) agesLocked() (upload, limit time.Duration) {
	if limit = d.settings.RecoveryPoint; limit > 0 {
		return UploadAge(limit), limit
	}
	return d.node.opt.MaxObjectAge, d.node.opt.MaxObjectAge + uploadAllowance
}

func (d *Destager) ages() (upload, limit time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.agesLocked()
}

// overdue returns when the oldest dirty record exceeded the recovery point, or zero.
func (d *Destager) overdue(now time.Time) time.Time {
	_, limit := d.ages()
	if oldest := d.Oldest(); !oldest.IsZero() && now.Sub(oldest) > limit && d.env.Serving() == nil {
		return oldest.Add(limit)
	}
	return time.Time{}
}

// Missed returns since when the recovery point has been missed, or zero, and the number of misses.
func (d *Destager) Missed(now time.Time) (since time.Time, count int64) {
	since = d.overdue(now)
	d.mu.Lock()
	defer d.mu.Unlock()
	if !since.IsZero() && !d.misses.since.IsZero() {
		since = d.misses.since
	}
	return since, d.misses.count
}

// CheckRecoveryPoint counts a miss, and announces it if the volume has a recovery point of its own.
// It waits for neither disk nor bucket.
func (d *Destager) CheckRecoveryPoint(now time.Time) {
	since, _ := d.Missed(now)
	d.mu.Lock()
	m, own := &d.misses, d.settings.RecoveryPoint
	began := !since.IsZero() && m.last.IsZero()
	ended := since.IsZero() && !m.last.IsZero() && now.Sub(m.last) >= metFor
	if m.since = since; !since.IsZero() {
		m.last = now
	}
	if began {
		m.count++
	} else if ended {
		m.last = time.Time{}
	}
	d.mu.Unlock()

	switch {
	case own == 0:
	case began:
		d.env.Event("warning", "recovery_point_missed", fmt.Sprintf("dirty data is older than the recovery point of %s: check the bucket, the network and destage.rate", own))
	case ended && d.env.Serving() == nil:
		d.env.Event("info", "recovery_point_met", fmt.Sprintf("the recovery point of %s is met again", own))
	}
}
