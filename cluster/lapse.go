package cluster

import "time"

// noteRenewal records how much was left of the previous lease when a new one replaced it. The
// caller holds m.leasing.
func (m *Member) noteRenewal(now time.Time, previous Lease) {
	if previous.From.IsZero() {
		return
	}
	left := previous.Left(now)
	if least, known := m.LeastMargin(); !known || left < least {
		m.margin.Store(&left)
	}
}

// LeastMargin returns the least time that was left of the node's lease when it was renewed.
// It is negative if the lease has lapsed, and unknown before the second renewal.
func (m *Member) LeastMargin() (margin time.Duration, known bool) {
	if least := m.margin.Load(); least != nil {
		return *least, true
	}
	return 0, false
}
