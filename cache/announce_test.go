package cache

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
)

// Objects on their way to one bucket take half of the arena and no more, however many volumes are behind and however long the bucket hangs.
func TestObjectMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		o := w.options(t)
		o.ArenaBytes, o.MaxObjectBytes, o.DestageParallel = 4<<20, 256<<10, 3
		e, err := Open(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		defer closeEngine(t, e)
		most := int(o.ArenaBytes / 2 / o.MaxObjectBytes)
		bucket := faulty.Wrap(w.bucket)
		var vs []*Volume
		for i := range 5 {
			cfg := w.config(fmt.Sprint("v", i), byte(i+1))
			cfg.Bucket = bucket
			v := create(t, e, cfg)
			put(t, v, 0, 4096, 1)
			if err := v.Wait(t.Context(), Object); err != nil {
				t.Fatal(err)
			}
			vs = append(vs, v)
		}
		began := make(chan struct{}, 100)
		bucket.Add(faulty.Fault{Op: objectstore.OpPut, Action: faulty.Hang, Began: began})
		for _, v := range vs {
			for i := range int64(o.DestageParallel) {
				put(t, v, i*128<<10, 128<<10, 2)
				time.Sleep(time.Second) // an object each
			}
		}
		time.Sleep(10 * time.Second)
		if n := len(began); n != most || len(vs)*o.DestageParallel <= most {
			t.Errorf("%d objects under way, of %d; half of the arena is %d", n, len(vs)*o.DestageParallel, most)
		}
	})
}

// A writer that waits for room, because its write is large, is slowed although the budget is far from full.
func TestSlowedByALargeWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &budget{limit: 100, ramp: rampMax}
		b.force(70)
		if since := b.slowedAt(time.Now()); !since.IsZero() {
			t.Fatalf("slowed since %s, and nobody waits", since)
		}
		w := &budgetWaiter{ch: make(chan error, 1), timer: time.NewTimer(time.Hour)}
		w.timer.Stop()
		done := make(chan error, 1)
		go func() { done <- b.acquire(t.Context(), w, time.Now().Add(time.Minute), 40) }()
		synctest.Wait()
		if b.slowedAt(time.Now()).IsZero() {
			t.Error("a writer waits, and none counts as slowed")
		}
		b.release(70)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	})
}

// That a budget will be full is announced again when it comes near once more, after it was far away for long.
func TestBudgetFillsIsToldAgain(t *testing.T) {
	testtier.SlowUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		o := w.options(t)
		o.JournalBytes, o.SegmentBytes, o.MaxObjectBytes = 160<<20, 8<<20, 1<<20
		var events eventsOf
		o.Events = events.add
		e, err := Open(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		defer closeEngine(t, e)
		bucket := faulty.Wrap(named{w.bucket, "mem:away"})
		cfg := w.config("v", 1)
		cfg.Bucket, cfg.DirtyBudget = bucket, 64<<20
		v := create(t, e, cfg)
		write := func(d, pause time.Duration) {
			for i := int64(0); d > 0; i, d = i+1, d-pause {
				put(t, v, i%8*(256<<10), 256<<10, byte(i))
				time.Sleep(pause)
			}
		}
		bucket.Down(objectstore.ErrTransient)
		write(2*time.Minute, time.Second) // 30 of 64 MiB: full in about two minutes
		once, text := events.count("budget_fills")
		if once == 0 {
			t.Fatalf("not announced: %+v", v.Status().Forecast)
		}
		write(10*time.Minute, time.Minute) // hours now, with as much that is dirty: it is not announced
		time.Sleep(30 * time.Minute)
		if n, more := events.count("budget_fills"); n != once {
			t.Fatalf("announced %d times: %s %s", n, text, more)
		}
		write(time.Minute, time.Second)
		if n, _ := events.count("budget_fills"); n <= once {
			t.Errorf("announced %d times, as before: %+v", n, v.Status().Forecast)
		}
		bucket.Down(nil)
		if err := v.Wait(t.Context(), Object); err != nil {
			t.Fatal(err)
		}
	})
}
