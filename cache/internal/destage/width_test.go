package destage

import (
	"math/rand/v2"
	"testing"
	"time"
)

// A node whose processors are the limit has a throughput that varies, but not with the width.
func TestWidthSearchUnderNoise(t *testing.T) {
	for _, c := range []struct{ useful, least, most float64 }{{2, 8, 10}, {18, 15, 21}, {100, 25, 32}} {
		const rounds = 5000
		s, rng, sum := widthSearch{least: 8, most: 32, width: 8}, rand.New(rand.NewPCG(1, 1)), 0.0
		for range rounds {
			n := float64(s.width)
			throughput := min(n, c.useful) * (0.85 + 0.3*rng.Float64())
			s.observe(time.Time{}, round{width: s.width, limited: true, uploads: 1, bytes: throughput / n, seconds: 1, overlap: n})
			sum += n
		}
		if mean := sum / rounds; mean < c.least || mean > c.most {
			t.Errorf("mean width %.1f where %.0f uploads are useful, want %.0f to %.0f", mean, c.useful, c.least, c.most)
		}
	}
}
