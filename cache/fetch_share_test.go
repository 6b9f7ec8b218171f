package cache

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/internal/testtier"
)

// Another volume keeps the bucket busy for many round trips. A miss waits for two of them at most:
// one for memory, and one for a request.
func TestNeighboursDoNotStarveAMiss(t *testing.T) {
	testtier.SlowUnderRace(t)
	const objects, size = 400, 32 << 20
	storm := func(bytes int64) func(context.Context, *Volume, *sync.WaitGroup) {
		return func(ctx context.Context, v *Volume, reads *sync.WaitGroup) {
			for i := range int64(objects) {
				reads.Go(func() {
					if b, err := v.Read(ctx, i*37%objects<<16, bytes); err == nil {
						b.Release()
					}
				})
			}
		}
	}
	for name, c := range map[string]struct {
		load     func(context.Context, *Volume, *sync.WaitGroup)
		prefetch bool // instead of a miss
	}{
		"small misses":               {load: storm(4096)},
		"misses that fill the room":  {load: storm(64 << 10)},
		"prefetch":                   {load: func(_ context.Context, v *Volume, _ *sync.WaitGroup) { succeed(t, v.StartPrefetch()) }},
		"prefetch beside a prefetch": {load: func(_ context.Context, v *Volume, _ *sync.WaitGroup) { succeed(t, v.StartPrefetch()) }, prefetch: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newTierRig(t, 1<<20, func(o *Options) {
				o.ReadCacheBytes, o.ReadCacheMemoryBytes, o.MaxObjectBytes, o.Collection.Manual = 64<<20, 16<<20, 64<<10, true
			})
			r.write(0, 4096)
			cfg := r.config(2, size)
			cfg.Bucket = r.v.cfg.Bucket // and so its limit on requests
			other := create(t, r.e, cfg)
			for i := range int64(objects) {
				put(t, other, i<<16, 64<<10, 7)
			}
			succeed(t, r.e.Drain(t.Context()))
			r.chill()
			other.tier.Drop()

			ctx, cancel := context.WithCancel(t.Context())
			var reads sync.WaitGroup
			c.load(ctx, other, &reads)
			time.Sleep(roundTrip + time.Millisecond)
			began := time.Now()
			if c.prefetch {
				for succeed(t, r.v.StartPrefetch()); r.v.CacheStatus().Prefetch.Running; {
					time.Sleep(time.Millisecond)
				}
			} else {
				r.read(0, 4096)
			}
			if took, gets := time.Since(began), r.bucket.gets.Load(); took > 3*roundTrip || gets > objects/2 {
				t.Errorf("%s: it took %s, and %d GETs went first", name, took, gets)
			}
			cancel()
			reads.Wait()
		})
	}
}

func TestColdScanGoesStraightToTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 24 << 20
		metrics := prometheus.NewRegistry()
		r := newTierRig(t, size, func(o *Options) {
			o.ReadCacheBytes, o.ReadCacheMemoryBytes, o.Registerer, o.Collection.Manual = 256<<20, 32<<20, metrics, true
		})
		r.fill(0)
		r.chill()
		r.read(0, size)
		synctest.Wait()
		families, err := metrics.Gather()
		succeed(t, err)
		values := map[string]float64{}
		for _, f := range families {
			values[f.GetName()] = f.Metric[0].GetGauge().GetValue() + f.Metric[0].GetCounter().GetValue()
		}
		copied, known := values["isergate_readcache_memory_bytes"]
		if frames := values["isergate_readcache_misses_total"]; !known || copied != 0 || frames != size>>16 {
			t.Errorf("%v frames were fetched, and %v bytes copied to memory", frames, copied)
		}
		r.wantLocal("after the scan")
	})
}
