package tier

import (
	"cmp"
	"time"

	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// A GET of up to smallFrames measures the round trip, and one of largeFrames or more the transfer.
	smallFrames, largeFrames = 2, 8
	// usualRoundTrip is assumed until one is measured.
	usualRoundTrip = 30 * time.Millisecond
	// A nearer store counts as minRoundTrip away, because so short a transfer harms no host.
	minRoundTrip = 20 * time.Millisecond
	// probeEvery times the duration of a large GET passes before a slow link is measured again.
	probeEvery = 32
	// After maxLargeInARow, a link that seems slow needs a small GET: the store may only be distant.
	maxLargeInARow = 8
)

// linkSpeed estimates how much a GET transfers in the time of a round trip. It compares the average
// durations of small and large GETs, so a store with uneven latency does not look slow, and a shared link does.
type linkSpeed struct {
	small, large time.Duration // moving averages; 0 until measured
	frames       float64       // likewise, of the large GETs
	measured     time.Time     // when the last large GET ended
	probed       time.Time     // when region last allowed one in order to measure
	largeInARow  int
}

// observe learns from a GET that a host has waited for.
func (l *linkSpeed) observe(now time.Time, frames int, took time.Duration) {
	if frames <= smallFrames {
		l.small = cmp.Or(l.small, took)
		l.small += (took - l.small) / 8
		l.largeInARow = 0
	}
	if frames < largeFrames {
		return
	}
	sample := linkSpeed{small: l.small, large: took, frames: float64(frames)}
	recovered := l.isOld(now, l.measured) && sample.perRoundTrip() > l.perRoundTrip()
	if l.large == 0 || recovered {
		l.large, l.frames = sample.large, sample.frames
	}
	l.large += (sample.large - l.large) / 8
	l.frames += (sample.frames - l.frames) / 8
	l.measured = now
	l.largeInARow++
}

func (l *linkSpeed) isOld(now, event time.Time) bool { return now.Sub(event) > probeEvery*l.large }

// perRoundTrip returns the bytes that a GET transfers in the time of a round trip, up to maxAround.
func (l *linkSpeed) perRoundTrip() int64 {
	roundTrip := cmp.Or(l.small, usualRoundTrip)
	transfer := l.large - roundTrip
	if transfer <= 0 {
		return maxAround
	}
	frames := l.frames * float64(max(roundTrip, minRoundTrip)) / float64(transfer)
	return int64(min(frames*volumelog.FramePayload, maxAround))
}

// region returns how much to fetch around a miss. On a slow link, that may add one and a half round trips.
// Concurrent misses get nothing there: they already share their waits, and would delay each other.
// An occasional region of the usual size finds out whether the link is still slow.
// missed is the size of the miss, in bytes.
func (l *linkSpeed) region(now time.Time, missed int64, concurrent bool) int64 {
	bytes := l.perRoundTrip()
	measuresRoundTrip := l.largeInARow >= maxLargeInARow && missed <= smallFrames*volumelog.FramePayload
	switch {
	case bytes == maxAround:
		return maxAround
	case l.isOld(now, l.measured) && l.isOld(now, l.probed):
		l.probed = now
		return aroundBytes
	case concurrent, measuresRoundTrip:
		return 0
	}
	return min(bytes*3/2, maxAround)
}
