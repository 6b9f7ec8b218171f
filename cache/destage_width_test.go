package cache

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	widthObject = 64 << 10
	widthPut    = 500 * time.Millisecond // of one object on one connection
)

// connectionBucket limits the rate of each upload, and optionally of all together.
type connectionBucket struct {
	objectstore.Bucket

	mu             sync.Mutex
	capacity       int    // connections that saturate the link; 0: no limit
	accepts        int    // uploads beyond so many are refused; 0: no limit
	hangs          string // key
	inFlight, peak int
	stored         int
	busy           time.Duration // summed over all uploads
}

func (b *connectionBucket) locked(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f()
}

func (b *connectionBucket) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if len(body) < widthObject {
		return b.Bucket.PutIfAbsent(ctx, key, body)
	}
	var refused, hangs bool
	b.locked(func() {
		b.inFlight++
		b.peak, refused, hangs = max(b.peak, b.inFlight), b.accepts > 0 && b.inFlight > b.accepts, key == b.hangs
	})
	defer b.locked(func() { b.inFlight-- })
	if hangs {
		<-ctx.Done()
	}
	if hangs || refused {
		return objectstore.ErrTransient
	}
	for range 10 {
		step := widthPut / 10
		b.locked(func() {
			if b.capacity > 0 {
				step = max(step, step*time.Duration(b.inFlight)/time.Duration(b.capacity))
			}
			b.busy += step
		})
		time.Sleep(step)
	}
	b.locked(func() { b.stored++ })
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

// measure returns the throughput in connections, and the mean and the most uploads in flight.
func (b *connectionBucket) measure(d time.Duration) (speed, mean float64, peak int) {
	b.locked(func() { b.stored, b.busy, b.peak = 0, 0, 0 })
	time.Sleep(d)
	b.mu.Lock()
	defer b.mu.Unlock()
	return float64(b.stored) * widthPut.Seconds() / d.Seconds(), b.busy.Seconds() / d.Seconds(), b.peak
}

// newWidthRig has the default number of buffers, for small objects.
func newWidthRig(t *testing.T, tune func(*Options)) (*scaledRig, *connectionBucket) {
	r := newScaledRig(t, func(o *Options) {
		o.MaxObjectBytes, o.ArenaBytes, o.ReadCacheBytes, o.Collection.Manual = widthObject, 32*widthObject, -1, true
		o.JournalBytes, o.DirtyBudget, o.CheckpointObjects = 48<<20, 8<<20, 1<<20
		if tune != nil {
			tune(o)
		}
	})
	b := &connectionBucket{Bucket: r.bucket.Bucket}
	r.bucket.Bucket, r.bucket.rate = b, 1<<40
	return r, b
}

// flood writes whole objects as fast as the volume takes them, until the test ends.
func (v *scaledVolume) flood() {
	var writer sync.WaitGroup
	v.t.Cleanup(writer.Wait)
	writer.Go(func() {
		for ctx, data := v.t.Context(), make([]byte, widthObject); ctx.Err() == nil; {
			if err := writeBlock(ctx, v.Volume, 0, data); err != nil && ctx.Err() == nil {
				v.t.Error(err)
				return
			}
		}
	})
}

func TestUploadsWidenOnlyIfThatHelps(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, c := range []struct {
		name                          string
		tune                          func(*Options)
		neighbours, capacity, accepts int
		speed, mean                   float64 // at least; at most
		peak                          int
	}{
		{name: "slow connections", speed: 20, mean: 24, peak: 24},
		{name: "a link for twelve", capacity: 12, speed: 10.5, mean: 14, peak: 18},
		{name: "a thin link", capacity: 3, speed: 2.7, mean: 9, peak: 12},
		{name: "a shared thin link", neighbours: 1, capacity: 6, speed: 5.4, mean: 18, peak: 24},
		{name: "a store that throttles", accepts: 10, speed: 7, mean: 8, peak: 8},
		{name: "a configured width", tune: func(o *Options) { o.DestageParallel = 8 }, speed: 7, mean: 8, peak: 8},
		{name: "little memory", tune: func(o *Options) { o.DestageSpareBytes = 2 * widthObject }, speed: 8.5, mean: 10, peak: 10},
		{name: "few requests", tune: func(o *Options) { o.BucketRequests = 16 }, speed: 10, mean: 12, peak: 12},
		{name: "an upload limit", tune: func(o *Options) { o.DestageRate = func() int64 { return 8 * widthObject } }, speed: 3.5, mean: 4, peak: 8},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, b := newWidthRig(t, c.tune)
				b.capacity, b.accepts = c.capacity, c.accepts
				for range 1 + c.neighbours {
					r.volume(1<<20, DefaultPolicy).flood()
				}
				time.Sleep(10 * time.Second)
				speed, mean, peak := b.measure(15 * time.Second)
				t.Logf("as fast as %.1f connections, with %.1f uploads in flight and at most %d", speed, mean, peak)
				if speed < c.speed || mean > c.mean || peak > c.peak {
					t.Errorf("the limits are %.1f, %.1f and %d", c.speed, c.mean, c.peak)
				}
			})
		})
	}
}

func TestWidenedUploadsLeaveRoomAndNarrowAgain(t *testing.T) {
	testtier.SlowUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		r, b := newWidthRig(t, nil)
		neighbour := r.volume(1<<20, DefaultPolicy)
		r.volume(1<<20, DefaultPolicy).flood()
		if _, _, peak := b.measure(8 * time.Second); peak != 24 {
			t.Fatalf("%d uploads in flight", peak)
		}
		began := time.Now()
		for i := range 8 {
			neighbour.write(16*i, 16)
		}
		if succeed(t, neighbour.Wait(t.Context(), Object)); time.Since(began) > widthPut+2*roundTrip {
			t.Errorf("a neighbour's uploads took %v", time.Since(began))
		}
		b.locked(func() { b.capacity = 4 })
		time.Sleep(40 * time.Second)
		if _, _, peak := b.measure(5 * time.Second); peak != 8 {
			t.Errorf("%d uploads in flight on a thin link", peak)
		}
	})
}

// An owner is lost at its greatest width, with one upload stuck. The objects beyond the gap must not
// look like proof of a lost object, even without the settings record. A real loss still must.
func TestRestoreAfterWidenedUploads(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, lost := range []string{"nothing", "settings", "object"} {
		t.Run(fmt.Sprint(lost, " lost"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const gap = 200
				r, b := newWidthRig(t, nil)
				v, ctx := r.volume(1<<20, DefaultPolicy), t.Context()
				key := func(seq uint64) string { return volumelog.LogKey(v.cfg.ID, volumelog.Position{Epoch: 1, Seq: seq}) }
				b.locked(func() { b.hangs = key(gap) })
				for range gap + 50 {
					v.write(0, 16)
				}
				time.Sleep(10 * time.Second)
				switch lost {
				case "settings":
					records, err := b.List(ctx, "volumes/"+v.cfg.ID.String()+"/settings/", "", 10)
					if succeed(t, err); len(records) != 1 {
						t.Fatal(records)
					}
					succeed(t, b.Delete(ctx, records[0].Key))
				case "object":
					for seq := uint64(gap); seq <= gap+32; seq++ {
						succeed(t, b.Delete(ctx, key(seq)))
					}
					succeed(t, b.Delete(ctx, key(gap-30))) // within the promise, so only watermarks prove it
				}
				e := newWorld().open(t)
				defer closeEngine(t, e)
				restored, report, err := e.Restore(ctx, VolumeConfig{ID: v.cfg.ID, Bucket: b.Bucket, Policy: DefaultPolicy})
				if lost == "object" {
					if !errors.Is(err, volumelog.ErrGap) {
						t.Errorf("%+v: %v", report, err)
					}
					return
				}
				if succeed(t, err); report.LSN != gap-1 || report.BeyondCut != 32 {
					t.Errorf("%+v", report)
				}
				data, err := restored.Read(ctx, 15*4096, 4096)
				succeed(t, err)
				defer data.Release()
				if got := binary.LittleEndian.Uint64(slices.Concat(data.Buffers()...)); got != 16*(gap-1) {
					t.Errorf("the block holds write %d", got)
				}
			})
		})
	}
}

// After a power cut, the next epoch fences at the gap and uploads the writes beyond it again.
func TestPowerCutDuringWidenedUploads(t *testing.T) {
	testtier.SlowUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		const gap, writes, slots = 150, 200, 64
		open := func(w *world) *Engine {
			o := w.options(t)
			o.DestageParallel, o.FormatLevel, o.JournalBytes, o.DirtyBudget = 0, formatLevel4, 32<<20, 16<<20
			e, err := Open(t.Context(), o)
			succeed(t, err)
			return e
		}
		w := newWorld()
		e, cfg := open(w), w.config("v", 1)
		key := func(seq uint64) string { return volumelog.LogKey(cfg.ID, volumelog.Position{Epoch: 1, Seq: seq}) }
		cfg.Bucket = &connectionBucket{Bucket: cfg.Bucket, hangs: key(gap)}
		v := create(t, e, cfg)
		for i := range int64(writes) {
			put(t, v, i%slots*widthObject, widthObject, byte(i+1))
		}
		time.Sleep(20 * time.Second)
		_, err := w.bucket.Head(t.Context(), key(gap+32))
		succeed(t, err)
		w = w.crash(rand.New(rand.NewPCG(1, 1)))
		_ = e.Close(t.Context()) // the power is off

		e = open(w)
		v, err = e.Volume(t.Context(), w.config("v", 1))
		succeed(t, err)
		succeed(t, v.Wait(t.Context(), Object))
		closeEngine(t, e)
		e, v, _ = restoreOnNewEngine(t, w.bucket, cfg.ID)
		defer closeEngine(t, e)
		for i := int64(writes - slots); i < writes; i++ {
			wantBytes(t, v, i%slots*widthObject, widthObject, byte(i+1))
		}
	})
}
