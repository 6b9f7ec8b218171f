package tier_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/internal/parttest"
	"github.com/isergate/isergate/internal/transfer"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
)

// drippingBucket answers a GET of data after a number of steps, each of which reports progress.
type drippingBucket struct {
	*parttest.Bucket
	steps         int
	step          time.Duration
	hangs         bool // after the last step
	running, most atomic.Int64
}

func (b *drippingBucket) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	n, err := b.Bucket.GetRange(ctx, key, off, into)
	if off == 0 || err != nil {
		return n, err
	}
	now := b.running.Add(1)
	defer b.running.Add(-1)
	for most := b.most.Load(); now > most && !b.most.CompareAndSwap(most, now); {
		most = b.most.Load()
	}
	for i := 0; i < b.steps && backoff.Sleep(ctx, b.step) == nil; i++ {
		transfer.WatchOf(ctx).Advance()
	}
	if b.hangs {
		<-ctx.Done()
	}
	if ctx.Err() != nil {
		return 0, errors.Join(objectstore.ErrTransient, ctx.Err())
	}
	return n, nil
}

const mib = 1 << 20

// coldVolume has an object of 1 MiB at every fourth MiB.
func coldVolume(t *testing.T, b *drippingBucket, objects int64) *parttest.Volume {
	b.Bucket = parttest.NewBucket()
	v := parttest.New(t, parttest.Config{Bucket: b, Bytes: objects * 4 * mib, ObjectBytes: mib, CacheBytes: 256 * mib})
	for i := range objects {
		v.Write(i*4*mib, mib)
		v.Upload()
	}
	v.Tier.Drop()
	return v
}

func readWithin(t *testing.T, v *parttest.Volume, object int64, d time.Duration) error {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	return v.ReadFor(ctx, object*4*mib, mib)
}

func TestDeadlineDiscardsNoDownload(t *testing.T) {
	for name, pause := range map[string]time.Duration{"the retry joins it": 0, "the retry finds it": time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			b := &drippingBucket{steps: 30, step: 5 * time.Second}
			v := coldVolume(t, b, 1)
			for retries := 0; readWithin(t, v, 0, 20*time.Second) != nil; retries++ {
				if retries == 10 {
					t.Fatalf("%s: the read never ends", name)
				}
				time.Sleep(pause)
			}
			if b.Gets.Load() != 1 {
				t.Errorf("%s: %d GETs", name, b.Gets.Load())
			}
		})
	}
}

func TestAbandonedDownloadsAreBoundedAndEndWhenTheyStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &drippingBucket{steps: 10, step: 5 * time.Second, hangs: true}
		v := coldVolume(t, b, 24)
		for i := range int64(24) {
			if readWithin(t, v, i, time.Millisecond) == nil {
				t.Fatal("the read has succeeded")
			}
		}
		time.Sleep(50 * time.Second)
		if n := b.running.Load(); n != 16 { // a quarter of the memory
			t.Errorf("%d GETs are making progress", n)
		}
		time.Sleep(11 * time.Second)
		if b.running.Load() != 0 || b.Gets.Load() != 16 {
			t.Errorf("%d of %d GETs are still in flight", b.running.Load(), b.Gets.Load())
		}
	})
}

func TestAbandonedDownloadDoesNotDelayClosing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var closing time.Time
		t.Cleanup(func() { // after the volume's own
			if took := time.Since(closing); took > 0 {
				t.Errorf("closing took %s", took)
			}
		})
		b := &drippingBucket{steps: 1000, step: time.Second}
		v := coldVolume(t, b, 1)
		if readWithin(t, v, 0, 20*time.Second) == nil || b.running.Load() != 1 {
			t.Errorf("%d GETs are in flight", b.running.Load())
		}
		closing = time.Now()
	})
}

// Neither a distant store nor a slow one is a thin link.
func TestLatencyDoesNotHoldLargeReads(t *testing.T) {
	for _, latency := range []time.Duration{roundTrip, 300 * time.Millisecond, 3 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			b := &drippingBucket{steps: 1, step: latency}
			v := coldVolume(t, b, 16)
			for round := range 3 {
				began := time.Now()
				var reads sync.WaitGroup
				for i := range int64(16) {
					reads.Go(func() {
						if err := readWithin(t, v, i, time.Minute); err != nil {
							t.Error(err)
						}
					})
				}
				reads.Wait()
				if took := time.Since(began); took != latency || b.most.Swap(0) != 16 {
					t.Errorf("round %d took %s, with a latency of %s", round, took, latency)
				}
				synctest.Wait()
				v.Tier.Drop()
			}
		})
	}
}
