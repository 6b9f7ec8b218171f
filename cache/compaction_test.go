package cache

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// requestRate is the speed of one request to a remote bucket, in bytes per second.
const requestRate = 90e6

// lateBucket is a bucket in memory whose requests take roundTrip, plus the time for their bytes.
type lateBucket struct {
	objectstore.Bucket
	rate           time.Duration // bytes per second
	slowGets       time.Duration // added to each ranged GET of payload
	requests, peak atomic.Int64  // in flight
}

func (b *lateBucket) wait(bytes int) {
	n := b.requests.Add(1)
	for peak := b.peak.Load(); n > peak && !b.peak.CompareAndSwap(peak, n); {
		peak = b.peak.Load()
	}
	time.Sleep(roundTrip + time.Duration(bytes)*time.Second/b.rate)
	b.requests.Add(-1)
}

func (b *lateBucket) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	b.wait(len(body))
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

func (b *lateBucket) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	body, err := b.Bucket.Get(ctx, key, limit)
	b.wait(len(body))
	return body, err
}

func (b *lateBucket) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	n, err := b.Bucket.GetRange(ctx, key, off, into)
	b.wait(n)
	if off > 0 {
		time.Sleep(b.slowGets)
	}
	return n, err
}

func (b *lateBucket) Head(ctx context.Context, key string) (objectstore.Info, error) {
	b.wait(0)
	return b.Bucket.Head(ctx, key)
}

func (b *lateBucket) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	b.wait(0)
	return b.Bucket.List(ctx, prefix, after, limit)
}

func (b *lateBucket) Delete(ctx context.Context, keys ...string) error {
	b.wait(0)
	return b.Bucket.Delete(ctx, keys...)
}

// scale divides all sizes and data rates of a scaledRig, so that its times are those of the defaults.
const scale = 32

// scaledRig is an engine with the default options and a remote bucket, to scale. It needs fake time.
type scaledRig struct {
	t      *testing.T
	e      *Engine
	bucket *lateBucket
}

func newScaledRig(t *testing.T, tune func(*Options)) *scaledRig {
	o := Options{
		Dir: "/cache", FS: vfs.NewMem(), HomeStore: homemap.NewMem(), Node: testNode, FormatLevel: formatLevel4,
		SegmentBytes: 64 << 20 / scale, JournalBytes: 4 << 30 / scale, ArenaBytes: 256 << 20 / scale, MaxObjectBytes: 8 << 20 / scale,
		ReadCacheBytes: 2 << 30 / scale, ReadCacheMemoryBytes: 128 << 20 / scale, Collection: CollectionOptions{MinBytes: 256 << 10 / scale},
		Logger: slog.New(slog.DiscardHandler),
	}
	tune(&o)
	e, err := Open(t.Context(), o)
	succeed(t, err)
	t.Cleanup(func() { succeed(t, e.Close(context.Background())) })
	return &scaledRig{t, e, &lateBucket{Bucket: objectstore.NewMem(), rate: requestRate / scale}}
}

// scaledVolume knows the content of each 4 KiB block.
type scaledVolume struct {
	*Volume
	t       *testing.T
	stamps  []uint64
	last    uint64
	slowest time.Duration // of the writes of load
}

// volume creates a volume, and fills it.
func (r *scaledRig) volume(size int64, p Policy) *scaledVolume {
	id := uuid.New()
	cfg := VolumeConfig{ID: id, Name: id.String(), SizeBytes: size, BlockSize: 4096, Policy: DefaultPolicy, Bucket: objectstore.WithLimit(r.bucket, 32)}
	cfg.Encrypt = r.e.opt.MasterKeys != nil
	v := &scaledVolume{Volume: create(r.t, r.e, cfg), t: r.t, stamps: make([]uint64, size/4096)}
	for block := 0; block < len(v.stamps); block += 16 {
		v.write(block, 16)
	}
	succeed(r.t, v.Wait(r.t.Context(), Object))
	succeed(r.t, v.SetPolicy(p, 0, false))
	return v
}

func (v *scaledVolume) write(block, n int) {
	data := make([]byte, n*4096)
	for i := range n {
		v.last++
		v.stamps[block+i] = v.last
		binary.LittleEndian.PutUint64(data[i*4096:], v.last)
	}
	if err := writeBlock(v.t.Context(), v.Volume, int64(block)*4096, data); err != nil {
		v.t.Error(err)
	}
}

// thin overwrites half of each object.
func (v *scaledVolume) thin() *scaledVolume {
	for block := 0; block < len(v.stamps); block += 16 {
		v.write(block, 8)
	}
	succeed(v.t, v.Wait(v.t.Context(), Object))
	return v
}

// load writes random blocks at up to the given rate, until stop is called. That returns their number.
func (v *scaledVolume) load(iops int) (stop func() int) {
	var done atomic.Bool
	writes := make(chan int)
	go func() {
		n := 0
		for rng := rand.New(rand.NewPCG(1, 1)); !done.Load(); n++ {
			began := time.Now()
			v.write(rng.IntN(len(v.stamps)), 1)
			v.slowest = max(v.slowest, time.Since(began))
			time.Sleep(time.Second / time.Duration(iops))
		}
		writes <- n
	}()
	return func() int {
		done.Store(true)
		return <-writes
	}
}

// check reads the volume from its bucket.
func (v *scaledVolume) check() {
	succeed(v.t, v.Wait(v.t.Context(), Object))
	v.tier.Drop()
	for block := 0; block < len(v.stamps); block += 64 {
		b, err := v.Read(v.t.Context(), int64(block)*4096, 64*4096)
		succeed(v.t, err)
		data := slices.Concat(b.Buffers()...)
		b.Release()
		for i, want := range v.stamps[block:][:64] {
			if got := binary.LittleEndian.Uint64(data[i*4096:]); got != want {
				v.t.Fatalf("block %d holds write %d, want %d", block+i, got, want)
			}
		}
	}
}

// compact runs full cycles at once, and returns the speed of their compaction in MB/s at full scale.
func compact(volumes ...*scaledVolume) float64 {
	var moved, first, last atomic.Int64
	var cycles sync.WaitGroup
	for _, v := range volumes {
		cycles.Go(func() {
			report, err := v.Collect(v.t.Context(), CollectOptions{Progress: func(p CollectProgress) {
				if now := time.Now().UnixNano(); p.Phase == "surveying" {
					first.CompareAndSwap(0, now)
				} else if p.Phase == "compacting" {
					last.Store(now)
				}
			}})
			if moved.Add(report.RelocatedBytes); err != nil {
				v.t.Error(err)
			}
		})
	}
	cycles.Wait()
	return float64(moved.Load()*scale) / float64(last.Load()-first.Load()) * 1e3
}

// Two minutes of random 4 KiB writes to 1 GiB, with a grace period of 5 s.
// BenchmarkSustainedOverwrites does the same at full size.
func TestCompactionKeepsUp(t *testing.T) {
	testtier.System.Only(t)
	if testing.Short() {
		t.Skip("takes seconds")
	}
	for name, c := range map[string]struct {
		iops, leastIOPS int
		uplink          int64   // bytes per second; 0: no limit
		space           float64 // times the live data
	}{
		"at the top speed of iSCSI": {25000, 24000, 0, 3},
		"faster than the uplink":    {1e6, 32 << 20 / 4096, 50 << 20, 3.5},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const size = 1 << 30 / scale
				r := newScaledRig(t, func(o *Options) {
					o.Collection.Grace, o.DestageRate = 5*time.Second, func() int64 { return c.uplink / scale }
				})
				v := r.volume(size, DefaultPolicy)
				stop, worst, sum := v.load(c.iops/scale), 0.0, 0.0
				for range 240 {
					time.Sleep(time.Second / 2)
					now := float64(storedBytes(t, r.bucket.Bucket)) / size
					worst, sum = max(worst, now), sum+now
				}
				iops, u := stop()*scale/120, v.BucketUsage()
				t.Logf("%d IOPS: at most %.2f times live, mean %.2f; %.0f %% of the uploads are relocations", iops, worst, sum/240, 100*float64(u.RelocatedBytes)/float64(u.UploadedBytes-size))
				if worst > c.space || iops < c.leastIOPS {
					t.Errorf("want at most %.1f times live, and at least %d IOPS", c.space, c.leastIOPS)
				}
				v.check()
			})
		})
	}
}

// A minute of random 4 KiB writes to 512 MiB, faster than collection.
func TestGarbageIsBoundedAtAnyWriteRate(t *testing.T) {
	testtier.System.Only(t)
	testtier.SlowUnderRace(t)
	for name, c := range map[string]struct {
		iops, leastIOPS int
		slowGets, grace time.Duration
	}{
		"fast writes":       {80000, 9000, 0, 5 * time.Second},
		"slow compaction":   {20000, 4000, 100 * time.Millisecond, 5 * time.Second},
		"the default grace": {20000, 19900, 100 * time.Millisecond, 0}, // which keeps all of it anyway
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const size = 512 << 20 / scale
				r := newScaledRig(t, func(o *Options) {
					if o.Collection.Grace = c.grace; c.slowGets > 0 {
						o.ReadCacheBytes = -1
					}
				})
				r.bucket.slowGets = c.slowGets
				v := r.volume(size, DefaultPolicy)
				stop, worst := v.load(c.iops/scale), 0.0
				for range 240 {
					time.Sleep(time.Second / 4)
					worst = max(worst, float64(storedBytes(t, r.bucket.Bucket))/size)
				}
				release := v.HoldCollection()
				iops := stop() * scale / 60
				t.Logf("%d IOPS: at most %.2f times live; the slowest write took %v", iops, worst, v.slowest)
				if c.grace > 0 && worst > 3.1 || iops < c.leastIOPS || v.slowest > 250*time.Millisecond { // uploads in flight may overshoot
					t.Errorf("want about 3 times live and at most 250 ms, and at least %d IOPS", c.leastIOPS)
				}
				if v.gc.DelayWrite(size)+v.gc.DelayWrite(size) > 0 {
					t.Error("writes wait for a collection that is held")
				}
				release()
				v.check()
			})
		})
	}
}

func TestCompactionRunsInParallel(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, c := range []struct {
		volumes, neighbourIOPS int
		cacheBytes             int64
		least, most            float64 // MB/s
	}{
		{1, 50, 64 << 20, 180, 400},
		{4, 50, 64 << 20, 300, 700},
		{4, 0, -1, 150, 700},
		{4, 1000, 64 << 20, 10, 40}, // a loaded node, and no new garbage in these volumes
	} {
		t.Run(fmt.Sprintf("%d volumes, cache %t, neighbour at %d IOPS", c.volumes, c.cacheBytes > 0, c.neighbourIOPS), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newScaledRig(t, func(o *Options) { o.Collection.Manual, o.ReadCacheBytes = true, c.cacheBytes })
				var volumes []*scaledVolume
				for range c.volumes {
					volumes = append(volumes, r.volume(16<<20/int64(c.volumes), DefaultPolicy).thin())
				}
				if c.neighbourIOPS > 0 {
					defer r.volume(1<<20, DefaultPolicy).load(c.neighbourIOPS)()
				}
				r.bucket.peak.Store(0)
				speed := compact(volumes...)
				if t.Logf("%.0f MB/s, at most %d requests", speed, r.bucket.peak.Load()); speed < c.least || speed > c.most || r.bucket.peak.Load() > 24 {
					t.Errorf("want %.0f to %.0f MB/s, and a quarter of the requests left for reads", c.least, c.most)
				}
				for _, v := range volumes {
					v.check()
				}
			})
		})
	}
}

// Writes at level object wait behind each relocation of their volume.
func TestCompactionYieldsToWritesAtLevelObject(t *testing.T) {
	testtier.SlowUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		r := newScaledRig(t, func(o *Options) { o.Collection.Manual = true })
		v := r.volume(16<<20, Policy{Ack: Object, Flush: Object, OnUnmet: DefaultPolicy.OnUnmet})
		iops := func(during func()) float64 {
			began, stop := time.Now(), v.load(1e6)
			during()
			return float64(stop()) / time.Since(began).Seconds()
		}
		without := iops(func() { time.Sleep(5 * time.Second) })
		v.thin()
		with := iops(func() { compact(v) })
		if t.Logf("%.1f IOPS, and %.1f during compaction", without, with); with < 0.8*without {
			t.Error("want 0.8 times as many")
		}
	})
}
