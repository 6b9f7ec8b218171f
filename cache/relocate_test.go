package cache

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestCollectionSurvivesACrashAtEveryStep(t *testing.T) {
	testtier.SlowUnderRace(t)
	for step, finished := int64(1), false; !finished && !t.Failed(); step++ {
		synctest.Test(t, func(t *testing.T) {
			r := newTierRig(t, 1<<20, onDemand)
			r.noise = rand.NewChaCha8([32]byte{})
			r.fill(0)
			for off := int64(0); off < 1<<20; off += 64 << 10 {
				r.write(off, 40<<10)
			}
			succeed(t, r.v.Wait(t.Context(), Object))
			var ops atomic.Int64
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			r.w.setFault(func(op string) error {
				if (op == "put" || op == "delete" || op == "apply") && ops.Add(1) >= step {
					stop()
					return errPower
				}
				return nil
			})
			_, err := r.v.Collect(ctx, CollectOptions{})
			finished = err == nil || ops.Load() < step
			r.restart(r.w.crash(r.rng))
			r.chill()
			r.read(0, 1<<20)
			r.collect(CollectOptions{})
			r.wantSettled()
			r.restored()
		})
	}
}

func TestRelocationLosesToLaterWritesAndDiscards(t *testing.T) {
	withRig(t, onDemand, func(t *testing.T, r *tierRig) {
		list, err := r.v.tier.LookupClean(0, 512)
		succeed(t, err)
		object := &destage.Relocation{Extents: list, Data: slices.Clone(r.image[:512*sectorBytes])}
		r.write(4096, 512)
		clear(r.image[8192:][:4096])
		succeed(t, r.v.Deallocate(t.Context(), []Range{{8192, 4096}}, false))
		succeed(t, r.v.logNote(t.Context(), note{Relocate: true, relocation: object}))
		succeed(t, r.v.awaitUpload(t.Context(), r.v.acked.get().LSN))
		r.read(0, 1<<20)
		r.restored()
	})
}

func TestPendingRelocationIsNotDirtyData(t *testing.T) {
	withRig(t, collecting, func(t *testing.T, r *tierRig) {
		succeed(t, r.v.SetPolicy(Policy{Ack: Local, Flush: Object}, 0, false))
		r.churn(1)
		attempts := r.refuse("put")
		time.Sleep(5 * time.Minute)
		s := r.v.Status()
		if attempts.Load() == 0 || s.DirtyBytes != 0 || !s.OldestDirty.IsZero() || s.Watermarks.Acked.LSN > s.Watermarks.Object.LSN+2 { // two in flight
			t.Errorf("%d attempts: %+v", attempts.Load(), s)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		succeed(t, r.v.Flush(ctx))
		succeed(t, r.e.Drain(ctx))
		_, err := r.v.Retire(ctx)
		succeed(t, err)
	})
}

func TestCompactionObeysTheDestageRate(t *testing.T) {
	const rate = 64 << 10
	tune := func(o *Options) { onDemand(o); o.DestageRate = func() int64 { return rate } }
	withRig(t, tune, func(t *testing.T, r *tierRig) {
		r.churn(1)
		began := time.Now()
		got := float64(r.collect(CollectOptions{Defragment: DefragmentNothing}).RelocatedBytes) / time.Since(began).Seconds()
		if got > 1.05*rate || got < 0.8*rate {
			t.Errorf("%.0f bytes per second", got)
		}
	})
}

func TestDetachDuringCompaction(t *testing.T) {
	withRig(t, collecting, func(t *testing.T, r *tierRig) {
		r.churn(1)
		attempts := r.refuse("put")
		time.Sleep(15 * time.Second)
		time.AfterFunc(time.Second, func() { r.w.setFault(nil) })
		if _, err := r.e.Detach(t.Context(), r.v.id); err != nil || attempts.Load() == 0 {
			t.Fatal(err, attempts.Load())
		}
		r.restored()
	})
}

func TestRepairSavesIntactFrames(t *testing.T) {
	withRig(t, onDemand, func(t *testing.T, r *tierRig) {
		r.corrupt(r.logKey(1))
		r.chill()
		_, err := r.v.Verify(t.Context())
		succeed(t, err)
		_, err = r.v.Repair(t.Context())
		succeed(t, err)
		got, err := r.v.Verify(t.Context())
		if err != nil || len(got.Damaged) != 1 || got.Damaged[0].Bytes != volumelog.FramePayload {
			t.Fatalf("%v: %+v", err, got)
		}
		r.read(0, got.Damaged[0].Start)
		if _, err := r.v.Read(t.Context(), got.Damaged[0].Start, 512); !errors.Is(err, ErrUnreadable) {
			t.Errorf("the lost frame: %v", err)
		}
	})
}

func TestCompactionSkipsArchivedObjects(t *testing.T) {
	withRig(t, onDemand, func(t *testing.T, r *tierRig) {
		r.churn(1)
		r.chill()
		var archived atomic.Bool
		r.w.setFault(func(op string) error {
			if op == "getrange" && archived.CompareAndSwap(false, true) {
				return objectstore.ErrArchived
			}
			return nil
		})
		if got := r.collect(CollectOptions{Defragment: DefragmentNothing}); !archived.Load() || got.RelocatedBytes == 0 || got.DeletedBytes == 0 {
			t.Errorf("the other objects were not collected: %+v", got)
		}
		wantNoDamage(t, r.v)
		r.restored()
	})
}

func TestCollectionKeepsWhatOnlyTheMapNeeds(t *testing.T) {
	withRig(t, onDemand, func(t *testing.T, r *tierRig) {
		lookup := func() extent.Extent {
			list, err := r.v.tier.LookupClean(0, 1)
			succeed(t, err)
			return list[0]
		}
		old := lookup()
		for off := int64(4096); off < int64(len(r.image)); off += 4096 {
			r.write(off, 4096)
		}
		r.collect(CollectOptions{Grace: time.Hour})
		if lookup().Loc == old.Loc {
			t.Fatal("the sector was not relocated")
		}
		// As if this node had missed the relocation.
		succeed(t, r.v.home.Map.Relocate(homemap.Move{Extent: old, From: lookup().Loc}))
		r.chill()
		r.collect(CollectOptions{Grace: NoGrace})
		r.restored()
	})
}

func TestCrashWhileRelocationsOvertakeABacklog(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, after := range []time.Duration{0, 700 * time.Millisecond, 1500 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			r := newTierRig(t, 1<<20, func(o *Options) {
				collecting(o)
				o.MaxObjectBytes, o.Collection.MinBytes, o.Collection.Grace = 64<<10, 1<<10, NoGrace
				o.DestageRate = func() int64 { return 256 << 10 }
			})
			r.noise = rand.NewChaCha8([32]byte{})
			r.fill(0)
			for range 1200 { // faster than the uploads
				r.write(r.rng.Int64N(256)*4096, 4096)
				time.Sleep(10 * time.Millisecond)
			}
			before := r.v.BucketUsage().RelocatedBytes
			time.Sleep(2*time.Second + after)
			if moved := r.v.BucketUsage().RelocatedBytes - before; moved == 0 || !r.v.destage.Backlogged() {
				t.Errorf("%d bytes were relocated, with %d dirty", moved, r.v.Status().DirtyBytes)
			}
			r.restart(r.w.crash(r.rng))
			r.chill()
			r.read(0, 1<<20)
			r.collect(CollectOptions{})
			r.wantSettled()
			r.restored()
		})
	}
}
