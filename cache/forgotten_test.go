package cache

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
)

// What one start finds out is not forgotten by the next one.

type elsewhere struct{ *objectstore.Mem }

func (elsewhere) URL() string { return "mem://elsewhere" }

// A journal that was moved away loses acknowledged writes. That is reported, also if the node restarts before the home map is whole again, and after others have used the journal for long.
func TestLossDuringARebuild(t *testing.T) {
	for _, maps := range []string{"kept", "gone"} {
		t.Run("maps "+maps, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld()
				bucket := faulty.Wrap(w.bucket)
				x, a := w.config("x", 1), w.config("a", 2)
				x.Bucket, a.Bucket = bucket, elsewhere{objectstore.NewMem()}
				e := w.open(t)
				v := create(t, e, x)
				create(t, e, a)
				synctest.Wait() // its bucket knows it
				put(t, v, 0, 4096, 1)
				if err := v.Wait(t.Context(), Object); err != nil {
					t.Fatal(err)
				}
				bucket.Add(faulty.Fault{Op: objectstore.OpPut, Times: 1 << 30, Action: faulty.Fail, Err: objectstore.ErrFull})
				put(t, v, 0, 4096, 2)
				closeEngine(t, e)

				w.disk = vfs.NewMem()
				if maps == "gone" {
					w.store = homemap.NewMem()
				}
				e = w.open(t)
				if _, err := e.Volume(t.Context(), x); err != nil {
					t.Fatal(err)
				}
				o, err := e.Volume(t.Context(), a)
				if err != nil {
					t.Fatal(err)
				}
				settled(t, o)
				for i := range int64(1000) { // as much as the journal takes
					put(t, o, i%1000*4096, 4096, byte(i))
				}
				if err := o.Wait(t.Context(), Object); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)
				closeEngine(t, e)

				x.Bucket = w.bucket // there is room again
				e = w.open(t)
				defer closeEngine(t, e)
				if v, err = e.Volume(t.Context(), x); err != nil {
					t.Fatal(err)
				}
				settled(t, v)
				wantBytes(t, v, 0, 4096, 1)
				if err := v.Flush(t.Context()); !errors.Is(err, ErrLostWrites) {
					t.Errorf("the first flush: %v; generation %d", err, v.Status().Generation)
				}
			})
		})
	}
}

// Whether a power cut may have taken what was acknowledged at memory is the same with a start between that was stopped before it came to the volume.
func TestStartBeforeAVolumeIsOpened(t *testing.T) {
	for _, crash := range []bool{true, false} {
		w := newWorld()
		cfg := w.config("m", 1)
		cfg.Policy = Policy{Ack: Memory, Flush: Local}
		e := w.open(t)
		v := create(t, e, cfg)
		put(t, v, 0, 4096, 1)
		if err := v.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
		next := w
		if crash {
			next = w.crash(rand.New(rand.NewPCG(1, 1)))
			_ = e.Close(t.Context())
		} else {
			closeEngine(t, e)
		}
		e = next.open(t)
		if crash {
			closeEngine(t, e)
		} else {
			again := &world{disk: next.disk.CrashClone(nil, vfs.CrashOptions{Survive: vfs.SurviveAll}), store: next.store.CrashClone(), bucket: next.bucket}
			_ = e.Close(t.Context())
			next = again
		}
		cfg.Bucket = gateBucket{next.bucket, next}
		e = next.open(t)
		v, err := e.Volume(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		if err := v.Flush(t.Context()); crash != errors.Is(err, ErrLostWrites) {
			t.Errorf("after a crash %v: the first flush: %v; generation %d", crash, err, v.Status().Generation)
		}
		closeEngine(t, e)
	}
}

// A loss is reported to who hears of it, not to a command that was aborted.
func TestLossAndAnAbortedFlush(t *testing.T) {
	w := newWorld()
	e := w.open(t)
	defer closeEngine(t, e)
	v := create(t, e, w.config("a", 1))
	v.lost.Store(true)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := v.Flush(ctx); errors.Is(err, ErrLostWrites) {
		t.Errorf("the aborted flush: %v", err)
	}
	if err := v.Flush(t.Context()); !errors.Is(err, ErrLostWrites) {
		t.Errorf("the first flush that is answered: %v", err)
	}
}

// A node with a full journal starts as often as it has to, and goes on when the bucket is back.
func TestRestartsWithAFullJournal(t *testing.T) {
	testtier.SlowUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		bucket := faulty.Wrap(w.bucket)
		cfg := w.config("a", 1)
		cfg.Bucket, cfg.DirtyBudget = bucket, 64<<20
		e := w.open(t)
		v := create(t, e, cfg)
		if err := v.Wait(t.Context(), Object); err != nil {
			t.Fatal(err)
		}
		bucket.Down(objectstore.ErrTransient)
		for i := int64(0); tryPut(t.Context(), v, i%1000*4096, 4096, byte(i), false) == nil; i++ {
		}
		closeEngine(t, e)
		for i := range 100 {
			e = w.open(t)
			if v, err := e.Volume(t.Context(), cfg); err != nil || v.serving() != nil {
				t.Fatalf("restart %d: %v, %v", i, err, v.serving())
			}
			closeEngine(t, e)
		}
		bucket.Down(nil)
		e = w.open(t)
		defer closeEngine(t, e)
		v, err := e.Volume(t.Context(), cfg)
		if err == nil {
			err = v.Wait(t.Context(), Object)
		}
		if err != nil {
			t.Error(err)
		}
	})
}

// Power cut under ack=memory that also takes the home maps; the next start cannot reach the bucket and is stopped in order.
func TestMemoryLossDuringARebuild(t *testing.T) {
	for _, late := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld()
			cfg := w.config("m", 1)
			cfg.Policy = Policy{Ack: Memory, Flush: Local}
			e := w.open(t)
			v := create(t, e, cfg)
			put(t, v, 0, 4096, 1)
			if err := v.Wait(t.Context(), Object); err != nil {
				t.Fatal(err)
			}
			next := w.crash(rand.New(rand.NewPCG(1, 1)))
			_ = e.Close(t.Context())
			next.store = homemap.NewMem()
			bucket := faulty.Wrap(next.bucket)
			cfg.Bucket = bucket
			if late {
				bucket.Add(faulty.Fault{Op: objectstore.OpPut, Times: 1 << 30, Action: faulty.Fail, Err: objectstore.ErrTransient})
			} else {
				bucket.Down(objectstore.ErrTransient)
			}
			e = next.open(t)
			v, err := e.Volume(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			t.Logf("late %v: state %s, lost %v", late, v.Status().State, v.lost.Load())
			closeEngine(t, e)
			cfg.Bucket = next.bucket
			e = next.open(t)
			defer closeEngine(t, e)
			if v, err = e.Volume(t.Context(), cfg); err != nil {
				t.Fatal(err)
			}
			settled(t, v)
			if err := v.Flush(t.Context()); !errors.Is(err, ErrLostWrites) {
				t.Errorf("late %v: the first flush: %v; generation %d", late, err, v.Status().Generation)
			}
		})
	}
}

// A replica that knows of a loss loads a checkpoint of the bucket, and is killed meanwhile.
func TestReplicaLossWhileLoading(t *testing.T) {
	w := newWorld()
	e := w.open(t)
	cfg := w.config("a", 1)
	v := new(alone).open(t, e, cfg)
	v.lost.Store(true)
	v.mu.Lock()
	v.epoch = max(v.epoch, 1)
	v.mu.Unlock()
	_, err := v.home.BeginLoad(t.Context(), nil, func() {})
	if err != nil {
		t.Fatal(err)
	}
	closeEngine(t, e)
	e = w.open(t)
	defer closeEngine(t, e)
	v = new(alone).open(t, e, cfg)
	if !v.lost.Load() {
		t.Error("the loss is forgotten")
	}
}
