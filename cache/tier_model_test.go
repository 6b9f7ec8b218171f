package cache

import (
	"math"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/isergate/isergate/internal/testtier"
)

// Each workload runs with four sizes of cache. The second run must predict the others.
func TestHitEstimate(t *testing.T) {
	testtier.Long.Only(t)
	const size, cacheBytes, line, steps = 80 << 20, 16 << 20, 64 << 10, 2500
	for name, next := range map[string]func(*rand.Rand, int64) (off, n int64, write bool){
		"uniform": func(rng *rand.Rand, _ int64) (int64, int64, bool) {
			return rng.Int64N(3*cacheBytes/8192) * 8192, 8192, false
		},
		"skewed with writes": func(rng *rand.Rand, i int64) (int64, int64, bool) {
			return int64(math.Pow(rng.Float64(), 3)*size/line) * 37 * line % size, line, i%10 == 0
		},
		"hot set and strided scan": func(rng *rand.Rand, i int64) (int64, int64, bool) {
			if i%3 == 0 {
				return i * 37 * line % size, line, false
			}
			return rng.Int64N(cacheBytes/line) * 5 * line, line / 2, false
		},
	} {
		var measured, estimated [4]float64
		for i := range measured {
			synctest.Test(t, func(t *testing.T) {
				r := newTierRig(t, size, func(o *Options) { o.ReadCacheBytes, o.FormatLevel = cacheBytes<<i/2, formatLevel5 })
				r.fill(0)
				rng := rand.New(rand.NewPCG(2, 2))
				run := func(first int64) {
					for step := range int64(steps) {
						if off, n, write := next(rng, first+step); write {
							r.write(off, n)
						} else {
							b, err := r.v.Read(t.Context(), off, n)
							succeed(t, err)
							b.Release()
						}
						synctest.Wait()
					}
				}
				run(0)
				before, earlier := r.v.CacheStatus(), r.e.CacheModelMisses()
				run(steps)
				after, misses := r.v.CacheStatus(), r.e.CacheModelMisses()
				for k := range misses {
					misses[k] -= earlier[k]
				}
				hit, missed := after.HitBytes-before.HitBytes, after.MissBytes-before.MissBytes
				if measured[i] = float64(hit) / float64(hit+missed); i == 1 {
					estimated = misses.HitRatios(hit, missed)
				}
			})
		}
		t.Logf("%s: estimated %.2f, measured %.2f", name, estimated, measured)
		for i := range measured {
			if math.Abs(estimated[i]-measured[i]) > 0.1 {
				t.Errorf("%s: estimate %d is off by more than 10 points", name, i)
			}
		}
	}
}
