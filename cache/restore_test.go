package cache

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// wantPurged checks that only fences and tombstones of a volume remain.
func wantPurged(t *testing.T, b objectstore.Bucket, id uuid.UUID) {
	t.Helper()
	left, err := b.List(t.Context(), "volumes/"+id.String()+"/", "", 1000)
	if err != nil || len(left) == 0 || !strings.HasSuffix(left[len(left)-1].Key, "/tombstone") {
		t.Fatalf("after the purge: %v, %v", left, err)
	}
	for _, o := range left[:len(left)-1] {
		var p volumelog.Position
		if _, err := fmt.Sscanf(o.Key, "volumes/"+id.String()+"/log/%x/%x", &p.Epoch, &p.Seq); err != nil {
			t.Fatalf("%s remains", o.Key)
		}
		if h, err := volumelog.ReadHeader(t.Context(), b, id, p); !errors.Is(err, volumelog.ErrPurged) && (err != nil || h.Kind != volumelog.KindFence) {
			t.Fatalf("%s remains: %v", o.Key, err)
		}
	}
}

// restoreOnNewEngine restores a volume with the policy that its bucket holds.
func restoreOnNewEngine(t *testing.T, b objectstore.Bucket, id uuid.UUID) (*Engine, *Volume, RestoreReport) {
	t.Helper()
	e := newWorld().open(t)
	v, report, err := e.Restore(t.Context(), VolumeConfig{ID: id, Bucket: b})
	if err != nil {
		t.Fatal(err)
	}
	return e, v, report
}

func TestRestoreAfterStuckUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		cfg, bucket := w.config("a", 1), faulty.Wrap(w.bucket)
		stuck := volumelog.LogKey(cfg.ID, volumelog.Position{Epoch: 1, Seq: 2})
		bucket.Add(faulty.Fault{Op: objectstore.OpPut, Prefix: stuck, Action: faulty.Hang})
		cfg.Bucket = bucket
		e := w.open(t)
		v := create(t, e, cfg)
		for i := range int64(60) {
			put(t, v, i*4096, 4096, 1)
			time.Sleep(10 * time.Millisecond) // fake time: one object per write
		}
		closeEngine(t, e)
		e, _, report := restoreOnNewEngine(t, w.bucket, cfg.ID)
		defer closeEngine(t, e)
		if report.LSN != 1 || report.BeyondCut != 2*e.opt.DestageParallel || !strings.Contains(report.Loss, stuck) {
			t.Errorf("%+v", report)
		}
	})
}

func TestRestorePolicyChangedDuringOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		e := w.open(t)
		defer closeEngine(t, e)
		v := create(t, e, w.config("a", 1))
		synctest.Wait()
		// outage checks that the barrier holds until the bucket is back and has the change.
		outage := func(v *Volume, change func()) {
			w.setFault(func(op string) error {
				if op == "put" {
					return objectstore.ErrUnknown
				}
				return nil
			})
			change()
			barrier := func(ctx context.Context) error { return v.Wait(ctx, Object) }
			if work.Within(t.Context(), time.Minute, barrier) == nil {
				t.Error("the barrier passed during the outage")
			}
			w.setFault(nil)
			if err := work.Within(t.Context(), time.Minute, barrier); err != nil {
				t.Error(err)
			}
		}
		set := func(p Policy) {
			if err := v.SetPolicy(p, 0, false); err != nil {
				t.Fatal(err)
			}
		}
		want := Policy{Ack: Local, Flush: Object, OnUnmet: Error}
		outage(v, func() { set(want) })
		for range 2 {
			e, restored, report := restoreOnNewEngine(t, gateBucket{w.bucket, w}, v.id)
			if restored.Status().Config.Policy != want || report.Policy != want || report.PolicyWarning != "" {
				t.Errorf("%+v", report)
			}
			outage(restored, func() { put(t, restored, 0, 4096, 1) }) // its first upload fails
			closeEngine(t, e)
			set(DefaultPolicy) // on the fenced owner
			synctest.Wait()
		}
	})
}

// The catalogue was lost, and the journal holds no writes but still knows how far the volume got.
func TestRestoreBelowTheJournalsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, ctx := newWorld(), t.Context()
		e, cfg := w.open(t), w.config("a", 1)
		v := create(t, e, cfg)
		for i := range int64(3) {
			put(t, v, i*4096, 4096, 1)
			if err := e.Drain(ctx); err != nil {
				t.Fatal(err)
			}
		}
		closeEngine(t, e)
		if err := w.bucket.Delete(ctx, volumelog.LogKey(cfg.ID, volumelog.Position{Epoch: 1, Seq: 3})); err != nil {
			t.Fatal(err)
		}
		e = w.open(t)
		_, report, err := e.RestoreWith(ctx, cfg, RestoreOptions{AllowLoss: true})
		closeEngine(t, e)
		if err != nil || report.LSN != 2 {
			t.Fatalf("%+v, %v", report, err)
		}
		e = w.open(t)
		defer closeEngine(t, e)
		if v, err = e.Volume(ctx, cfg); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if err := v.Flush(ctx); err != nil {
			t.Errorf("after a restart: %v", err)
		}
	})
}

// The former owner is alive, and has uploaded past an object that the bucket then lost. The first
// restore loses the bucket at each of its puts in turn.
func TestRepeatedRestoreCompletesTheCut(t *testing.T) {
	for nth, interrupted := 1, true; interrupted && !t.Failed(); nth++ {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld()
			old, _ := w.openLazy(t, testNode)
			defer closeEngine(t, old)
			former := create(t, old, w.config("a", 1))
			for i := range byte(3) {
				putObject(t, former, int64(i), i+1)
			}
			lost := w.dataKey(2)
			w.breakObject(t, lost, "missing")

			e, _ := newWorld().openLazy(t, uuid.New())
			defer closeEngine(t, e)
			bucket := faulty.Wrap(w.bucket)
			bucket.Add(faulty.Fault{Op: objectstore.OpPut, Nth: nth})
			cfg := VolumeConfig{ID: former.id, Bucket: bucket}
			v, report, err := e.Restore(t.Context(), cfg)
			bucket.Clear()
			if interrupted = err != nil; interrupted {
				v, report, err = e.Restore(t.Context(), cfg)
			}
			if succeed(t, err); report.BeyondCut != 1 || !strings.Contains(report.Loss, lost) {
				t.Errorf("put %d: the loss is not reported: %+v", nth, report)
			}
			putObject(t, v, 1, 7)
			succeed(t, former.home.WriteCheckpoint(t.Context()))
			put(t, former, 0, 4096, 9)
			if err := former.Wait(t.Context(), Object); !errors.Is(err, ErrFenced) {
				t.Errorf("put %d: the former owner's upload: %v", nth, err)
			}
			w.restoreElsewhere(t, func(v *Volume) {
				if got := firstBlocks(t, v); got != "170" {
					t.Errorf("put %d: restored %s", nth, got)
				}
			})
		})
	}
}

// The checkpoint is stored, so only the failed attempt can report the cut.
func TestRestoreThatFailsLastNamesTheLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		old, _ := w.openLazy(t, testNode)
		former := create(t, old, w.config("a", 1))
		for i := range byte(3) {
			putObject(t, former, int64(i), i+1)
		}
		defer closeEngine(t, old)
		lost := w.dataKey(2)
		w.breakObject(t, lost, "missing")
		e := newWorld().open(t)
		defer closeEngine(t, e)
		bucket, prefix := faulty.Wrap(w.bucket), "volumes/"+former.id.String()+"/checkpoint/"
		bucket.Add(faulty.Fault{Op: objectstore.OpPut, Prefix: prefix, Action: faulty.WinThenFail},
			faulty.Fault{Op: objectstore.OpGet, Prefix: prefix}, faulty.Fault{Op: objectstore.OpGetRange, Prefix: prefix})
		if _, _, err := e.Restore(t.Context(), VolumeConfig{ID: former.id, Bucket: bucket}); err == nil || !strings.Contains(err.Error(), lost) {
			t.Errorf("got %v, want an error that names %s", err, lost)
		}
	})
}
