package workingset

import "time"

const (
	// Only reads of sweepRead or more steer a sweep, so that a guest's own reads rarely disturb it.
	sweepRead = 128 << 10
	// sweepSlack is how far the parallel reads of a backup may be from each other.
	sweepSlack = 16 << 20
)

// sweep follows large reads in ascending order, whatever their gaps. The backup of a thin disk skips
// the holes, so it has no long sequential run.
type sweep struct {
	from, to int64
	bytes    int64 // of the reads that have advanced it
	behind   int64 // by how much the others have exceeded them lately
	advanced time.Time
}

// follow notes a read. It returns the sweep's bytes if the read belongs to it, and otherwise 0.
func (s *sweep) follow(now time.Time, off, n int64) int64 {
	if now.Sub(s.advanced) > TickEvery {
		*s = sweep{}
	}
	switch {
	case n < sweepRead:
	case s.bytes > 0 && off >= s.to:
		s.to, s.bytes, s.behind, s.advanced = off+n, s.bytes+n, max(s.behind-n, 0), now
	case s.bytes > 0 && off >= s.to-sweepSlack && s.behind < sweepSlack, s.behind+n <= min(s.bytes/8, sweepSlack):
		s.behind += n
	default:
		*s = sweep{from: off, to: off + n, bytes: n, advanced: now}
	}
	if off+n < s.to-sweepSlack || off > s.to+sweepSlack {
		return 0
	}
	return s.bytes
}
