package tier

import (
	"math/rand/v2"
	"testing"
	"time"
)

// depthRig sends rounds of up to 32 GETs of one unit.
type depthRig struct {
	readDepth
	now time.Time
	rng *rand.Rand
}

// run returns the throughput in MiB/s, and the mean number of GETs in flight. Rates are in MiB/s.
func (r *depthRig) run(d time.Duration, link, connection float64) (rate, depth float64) {
	began, sent, rounds := r.now, 0.0, 0.0
	for ; r.now.Sub(began) < d; rounds++ {
		gets := min(r.limit/depthUnit, 32)
		pace := float64(time.Second) / min(connection, link/float64(gets))
		r.now = r.now.Add(usualRoundTrip + time.Duration(pace))
		for range gets {
			r.observe(r.now, depthUnit, gets*depthUnit, time.Duration(pace*(0.8+0.4*r.rng.Float64())))
		}
		sent += float64(gets)
	}
	return sent / r.now.Sub(began).Seconds(), sent / rounds
}

// The steps follow each other, so each begins with what the last has taught.
func TestDepthFollowsTheLink(t *testing.T) {
	r := depthRig{newReadDepth(), time.Unix(1e9, 0), rand.New(rand.NewPCG(1, 1))}
	for _, c := range []struct {
		name             string
		d                time.Duration
		link, connection float64
		rate, depth      float64 // at least, and at most
	}{
		{"a fast link", time.Minute, 1000, 50, 500, 32},
		{"a thin link", time.Hour, 6, 50, 5.5, 7},
		{"a very thin link", time.Hour, 0.5, 50, 0.48, 3},
		{"fast again", 5 * time.Second, 1000, 50, 450, 32},
		{"slow connections", time.Hour, 1000, 0.5, 13, 32},
		{"congestion", 30 * time.Minute, 0.5, 0.5, 0.48, 3},
		{"slow connections again", 2 * time.Hour, 1000, 0.5, 12, 32},
		{"congestion again", 30 * time.Minute, 0.5, 0.5, 0.48, 3},
		{"connections near the target", time.Hour, 1000, 1.1, 28, 32},
	} {
		rate, depth := r.run(c.d, c.link, c.connection)
		t.Logf("%s: %.2f MiB/s with %.1f GETs", c.name, rate, depth)
		if rate < c.rate || depth > c.depth {
			t.Errorf("%s: want %g MiB/s with up to %g GETs", c.name, c.rate, c.depth)
		}
	}
}
