package tier

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// testLink fetches the regions that a linkSpeed allows.
type testLink struct {
	linkSpeed
	now time.Time
	rng rand.PCG
}

// meanRegion returns the average size of the GETs for 500 misses, after 500 others.
func (l *testLink) meanRegion(mbits int64, roundTrip, jitter time.Duration, concurrent bool) (mean int64) {
	for i := range int64(1000) {
		bytes := l.region(l.now, 4096, concurrent)
		if bytes < minAround {
			bytes = volumelog.FramePayload
		}
		took := roundTrip + time.Duration(rand.New(&l.rng).ExpFloat64()*float64(jitter)) + time.Duration(bytes*8000/mbits)
		l.now = l.now.Add(took)
		l.observe(l.now, int(bytes/volumelog.FramePayload), took)
		mean += i / 500 * bytes
	}
	return mean / 500
}

func TestRegionAroundAMissFollowsTheLink(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name              string
		mbits             int64
		roundTrip, jitter time.Duration
		concurrent        bool
		least, most       int64 // KiB
	}{
		{"fast", 1000, 30 * ms, 0, true, 2048, 2048},
		{"near", 1000, ms, 0, true, 2048, 2048},
		{"a little distant", 1000, 70 * ms, 0, false, 2048, 2048},
		{"distant", 1000, 200 * ms, 0, true, 2048, 2048},
		{"uneven latency", 1000, 30 * ms, 30 * ms, false, 1800, 2048},
		{"uneven latency, concurrent misses", 1000, 30 * ms, 30 * ms, true, 1500, 2048},
		{"slow", 100, 30 * ms, 0, false, 400, 700},
		{"slow, concurrent misses", 100, 30 * ms, 0, true, 64, 80},
		{"very slow", 10, 30 * ms, 0, false, 64, 80},
	} {
		l := testLink{now: time.Unix(1e9, 0)}
		got := l.meanRegion(c.mbits, c.roundTrip, c.jitter, c.concurrent) >> 10
		if got < c.least || got > c.most {
			t.Errorf("%s: %d KiB, want %d to %d", c.name, got, c.least, c.most)
		}
	}
}

func TestRegionFollowsALinkThatChanges(t *testing.T) {
	l := testLink{now: time.Unix(1e9, 0)}
	for _, c := range [][2]int64{{1000, maxAround}, {30, volumelog.FramePayload}, {1000, maxAround}} {
		mbits, want := c[0], c[1]
		got := l.meanRegion(mbits, 30*time.Millisecond, 0, true)
		if got < want || got > want*5/4 {
			t.Errorf("%d KiB at %d Mbit/s", got>>10, mbits)
		}
	}
}

// Leaving out the guesses would not make such a GET small, so the volume would never guess again.
func TestLargeMissesDoNotWaitForASmallGet(t *testing.T) {
	var l linkSpeed
	now := time.Now()
	for range 2 * maxLargeInARow {
		l.observe(now, 16, 62*time.Millisecond)
	}
	if small, large := l.region(now, 4096, false), l.region(now, 512<<10, false); small != 0 || large < aroundBytes {
		t.Errorf("regions of %d bytes around a small miss, and %d around a large one", small, large)
	}
}
