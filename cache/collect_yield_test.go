package cache

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/internal/testtier"
)

// overwrites is a load of random writes to a scaledRig. Sizes and rates are at full scale.
type overwrites struct {
	size, rate int64 // bytes, and bytes per second
	blocks     int   // of one write
	grace      time.Duration
	schedule   bool // and encryption
	history    bool
}

// overwriteCost describes the steady state under overwrites.
type overwriteCost struct {
	relocated float64 // bytes per written byte
	rate      float64 // as a share of the offered rate
	peak      float64 // stored bytes per live byte
	settled   float64 // the same, once the volume is idle
}

// run overwrites the volume twice to age it, and measures four more times.
func (l overwrites) run(t *testing.T) (cost overwriteCost) {
	r := newScaledRig(t, func(o *Options) {
		if l.schedule {
			o.MasterKeys = testRing()
		}
		o.FormatLevel, o.Collection.Grace = 5, l.grace
	})
	size, ctx := l.size/scale, t.Context()
	v, rng := r.volume(size, DefaultPolicy), rand.New(rand.NewPCG(1, 1))
	writes, passTime := len(v.stamps)/l.blocks, time.Duration(l.size)*time.Second/time.Duration(l.rate)
	if l.history {
		succeed(t, v.SetHistory(ctx, time.Minute))
	}
	const aging, measured = 2, 4
	var began time.Time
	var before int64
	for pass := range aging + measured {
		if pass == aging {
			began, before = time.Now(), v.BucketUsage().RelocatedBytes
		}
		if l.schedule {
			_, err := v.CreateSnapshot(ctx, fmt.Sprint("s", pass), SnapshotOptions{Schedule: "hourly"})
			if succeed(t, err); pass > 0 {
				succeed(t, v.DeleteSnapshot(ctx, fmt.Sprint("s", pass-1)))
			}
		}
		for i := range writes {
			v.write(rng.IntN(writes)*l.blocks, l.blocks)
			time.Sleep(passTime / time.Duration(writes))
			if i%(writes/16) == 0 {
				cost.peak = max(cost.peak, float64(storedBytes(t, r.bucket.Bucket))/float64(size))
			}
		}
	}
	cost.relocated = float64(v.BucketUsage().RelocatedBytes-before) / float64(measured*size)
	cost.rate = measured * passTime.Seconds() / time.Since(began).Seconds()
	if l.schedule {
		succeed(t, v.DeleteSnapshot(ctx, fmt.Sprint("s", aging+measured-1)))
		succeed(t, v.SetHistory(ctx, 0))
	}
	time.Sleep(40 * time.Minute)
	cost.settled = float64(storedBytes(t, r.bucket.Bucket)) / float64(size)
	v.check()
	return cost
}

// Without yielding, 0.3 to 0.4 bytes are relocated per byte of the large writes, and 0.65 of the small
// ones. The default grace period keeps all uploads of such a short run.
func TestCollectionYieldsToBusyWriter(t *testing.T) {
	testtier.SlowUnderRace(t)
	const short = 5 * time.Second
	for i, c := range []struct {
		name                  string
		load                  overwrites
		relocated, rate, peak float64 // limits
	}{
		{"4 KiB", overwrites{size: 256 << 20, rate: 10 << 20, blocks: 1, grace: 11 * time.Second}, 0.25, 0.999, 4},
		{"64 KiB", overwrites{size: 512 << 20, rate: 20 << 20, blocks: 16, grace: short}, 0.15, 0.999, 3},
		{"64 KiB, default grace", overwrites{size: 1 << 30, rate: 300 << 20, blocks: 16}, 0.15, 0.999, 8},
		{"64 KiB, near the throttle", overwrites{size: 1 << 30, rate: 100 << 20, blocks: 16, grace: short}, 0.33, 0.995, 3},
		{"64 KiB, throttled", overwrites{size: 1 << 30, rate: 300 << 20, blocks: 16, grace: short}, 0.33, 0.5, 3},
		{"4 KiB, default grace", overwrites{size: 512 << 20, rate: 100 << 20, blocks: 1}, 0.2, 0.999, 9},
		{"4 KiB, near the throttle", overwrites{size: 512 << 20, rate: 45 << 20, blocks: 1, grace: short}, 0.7, 0.995, 3},
		{"4 KiB, throttled", overwrites{size: 512 << 20, rate: 100 << 20, blocks: 1, grace: short}, 0.73, 0.56, 3.1},
		{"schedule", overwrites{size: 512 << 20, rate: 20 << 20, blocks: 16, grace: short, schedule: true}, 0.2, 0.999, 4},
		{"schedule and history", overwrites{size: 512 << 20, rate: 3 << 20, blocks: 16, grace: short, schedule: true, history: true}, 0.2, 0.999, 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			if i > 0 {
				testtier.System.Only(t)
			}
			synctest.Test(t, func(t *testing.T) {
				got := c.load.run(t)
				t.Logf("%.2f bytes relocated per byte, at %.3f of the offered rate; at most %.2f times live, and %.2f when idle", got.relocated, got.rate, got.peak, got.settled)
				if got.relocated > c.relocated || got.rate < c.rate || got.peak > c.peak || got.settled > 1.5 {
					t.Errorf("the limits are %.2f, %.3f, %.2f and 1.5", c.relocated, c.rate, c.peak)
				}
			})
		})
	}
}

// A neighbour that writes 200 MiB/s in 100 commands a second loads the node.
func TestCompactionYieldsToBulkNeighbour(t *testing.T) {
	testtier.SlowUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		r := newScaledRig(t, func(o *Options) { o.Collection.Manual = true })
		v, neighbour := r.volume(4<<20, DefaultPolicy).thin(), r.volume(1<<20, DefaultPolicy)
		result := make(chan float64, 1)
		go func() { result <- compact(v) }()
		for len(result) == 0 {
			neighbour.write(0, 16)
			time.Sleep(10 * time.Millisecond)
		}
		if speed := <-result; speed > 60 {
			t.Errorf("compaction ran at %.0f MB/s", speed)
		}
	})
}
