package destage

import "time"

const (
	// restRounds is how many rounds a width stays before the next trial.
	restRounds = 16
	// failureRest is how long uploads do not widen after a failure has narrowed them.
	failureRest = time.Minute
	// minGain is the least relative gain in throughput that is not taken for noise.
	minGain = 0.1
)

// round sums the uploads that began and ended at one width.
type round struct {
	width   int
	limited bool // a volume that was behind had to wait for a lane

	uploads int
	bytes   float64
	seconds float64
	overlap float64 // each upload's seconds, times the mean number of uploads in flight during it
}

func (r round) inFlight() float64 { return r.overlap / r.seconds }

// throughput follows from Little's law. A count of bytes per interval would be noisy, because
// uploads that share a link end in bursts.
func (r round) throughput() float64 { return r.inFlight() * r.bytes / r.seconds }

func (r round) complete() bool {
	return r.seconds > 0 && float64(r.uploads) >= 2*max(r.inFlight(), float64(r.width))
}

// slow reports whether uploads take so long that more of them could time out.
func (r round) slow() bool { return r.seconds/float64(r.uploads) >= slowPut.Seconds() }

// outdoes reports whether r's additional uploads were at least half as productive as those of narrow.
func (r round) outdoes(narrow round) bool {
	return r.throughput()/narrow.throughput()-1 >= max((r.inFlight()/narrow.inFlight()-1)/2, minGain)
}

// widthSearch finds the number of uploads per volume beyond which a bucket gets no faster. It tries a
// neighbouring width for one round, and goes on in that direction or returns and rests. It has no
// clock or lock of its own.
type widthSearch struct {
	least, most int
	width       int

	settled   round // the last round before a trial or a rest
	trying    bool
	narrowing bool // the direction of this trial, or else of the next
	rest      int  // rounds
	notBefore time.Time
}

// observe takes a complete round, and sets the width of the next.
func (s *widthSearch) observe(now time.Time, r round) {
	switch {
	case r.slow():
		s.width, s.trying = s.least, false
	case s.trying && !s.succeeded(r):
		s.width = s.settled.width
		s.turn()
	case !r.limited:
		s.trying = false
	case s.rest == 0:
		s.try(now, r)
	case s.width > s.least && r.throughput() < s.settled.throughput()*2/3: // the link has changed
		s.narrowing = true
		s.try(now, r)
	default:
		s.rest--
	}
}

func (s *widthSearch) succeeded(trial round) bool {
	if s.narrowing {
		return !s.settled.outdoes(trial)
	}
	return trial.outdoes(s.settled)
}

// try begins a trial that will be compared with r.
func (s *widthSearch) try(now time.Time, r round) {
	if !s.trying && s.width == s.least {
		s.narrowing = false
	}
	if s.narrowing {
		s.width = max(s.width*2/3, s.least)
	} else if !now.Before(s.notBefore) {
		s.width = min((s.width*3+1)/2, s.most)
	}
	s.settled, s.trying, s.rest = r, true, 0
	if s.width == r.width {
		s.turn()
	}
}

// turn ends the trials in one direction.
func (s *widthSearch) turn() { s.trying, s.narrowing, s.rest = false, !s.narrowing, restRounds }

// fail narrows after a failed upload, because the store may be throttling.
func (s *widthSearch) fail(now time.Time) {
	if s.width > s.least {
		s.width, s.notBefore = max(s.width*2/3, s.least), now.Add(failureRest)
	}
	s.trying, s.narrowing = false, false
}
