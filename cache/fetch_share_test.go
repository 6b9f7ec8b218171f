package cache

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
)

// Another volume keeps the bucket busy for many round trips. A miss waits for two of them at most:
// one for memory, and one for a request.
func TestNeighboursDoNotStarveAMiss(t *testing.T) {
	testtier.SlowUnderRace(t)
	const objects, size = 500, 32 << 20 // eight round trips with the 64 GETs that the memory allows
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

			var now, first atomic.Int64 // when the last GETs began, and how many began earlier
			r.bucket.setDelay(func(get int64, _ int) time.Duration {
				if at := time.Now().UnixNano(); now.Swap(at) != at {
					first.Store(get - 1)
				}
				return roundTrip
			})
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
			synctest.Wait()
			gets := r.bucket.gets.Load()
			if now.Load() == time.Now().UnixNano() { // those that begin as the miss ends did not go first
				gets = first.Load()
			}
			if took := time.Since(began); took > 3*roundTrip || gets > objects/2 {
				t.Errorf("%s: it took %s, and %d GETs went first", name, took, gets)
			}
			cancel()
			reads.Wait()
		})
	}
}

// crowdedBucket gives each GET of payload a delay that may depend on how many are in flight.
type crowdedBucket struct {
	objectstore.Bucket
	answer func(inFlight int64) (time.Duration, error)

	most, refused atomic.Int64

	mu   sync.Mutex
	ends []time.Time
}

// begin does not count the GETs that end at this instant, whose goroutines may run in any order.
func (b *crowdedBucket) begin() (time.Duration, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ends = slices.DeleteFunc(b.ends, func(end time.Time) bool { return !end.After(time.Now()) })
	n := int64(len(b.ends)) + 1
	b.most.Store(max(b.most.Load(), n))
	delay, err := b.answer(n)
	b.ends = append(b.ends, time.Now().Add(delay))
	return delay, err
}

func (b *crowdedBucket) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	if off > 0 {
		delay, err := b.begin()
		if err = cmp.Or(backoff.Sleep(ctx, delay), err); err != nil {
			b.refused.Add(1)
			return 0, errors.Join(objectstore.ErrTransient, err)
		}
	}
	return b.Bucket.GetRange(ctx, key, off, into)
}

// Eight volumes each have 32 small reads outstanding, as when many guests boot.
func TestColdStartOfManyGuests(t *testing.T) {
	testtier.SlowUnderRace(t)
	const volumes, depth, rounds = 8, 32, 8
	const reads = volumes * depth * rounds
	prompt := func(int64) (time.Duration, error) { return roundTrip, nil }
	most := int64(fair.MaxRequests(32))
	for name, c := range map[string]struct {
		requests int
		answer   func(int64) (time.Duration, error)
		inFlight int64 // at most
		took     time.Duration
	}{
		"the default": {32, prompt, most, time.Duration(reads/most+7) * roundTrip},
		"a low limit": {8, prompt, 8, (reads/8 + 5) * roundTrip},
		"a slow link": {32, func(n int64) (time.Duration, error) { return time.Duration(n) * 20 * time.Millisecond, nil }, 64, time.Minute},
		"a weak store": {32, func(n int64) (time.Duration, error) {
			if n > 48 {
				return time.Millisecond, errors.New("slow down")
			}
			return roundTrip, nil
		}, 96, reads / 32 * roundTrip * 5 / 4},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newTierRig(t, 1<<20, func(o *Options) {
				o.BucketRequests, o.ReadCacheBytes, o.ReadCacheMemoryBytes, o.MaxObjectBytes, o.Collection.Manual = c.requests, -1, 128<<20, 64<<10, true
				o.ArenaBytes = 64 << 20
			})
			store := &crowdedBucket{Bucket: r.w.bucket, answer: c.answer}
			limited := objectstore.WithLimit(store, c.requests)
			var guests []*Volume
			for id := range byte(volumes) {
				cfg := r.config(2+id, depth*rounds<<20)
				cfg.Bucket = limited
				guests = append(guests, create(t, r.e, cfg))
				for i := range int64(depth * rounds) {
					put(t, guests[id], i<<20, 4096, 7)
					succeed(t, guests[id].Wait(t.Context(), Object))
				}
			}
			var all sync.WaitGroup
			began := time.Now()
			for _, v := range guests {
				for first := range int64(depth) {
					all.Go(func() {
						for i := range int64(rounds) {
							wantBytes(t, v, (i*depth+first)<<20, 4096, 7)
						}
					})
				}
			}
			all.Wait()
			if took := time.Since(began); took > c.took || store.most.Load() > c.inFlight || store.refused.Load() > reads/20 {
				t.Errorf("%s: it took %s, with up to %d GETs in flight, and %d failed", name, took, store.most.Load(), store.refused.Load())
			}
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
