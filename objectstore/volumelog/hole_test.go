package volumelog

import (
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
)

// Each shape writes a volume and returns its last owner. The tests then remove object 1/2.
var holeShapes = map[string]func(*testing.T, *owner) *owner{
	"last epoch": func(_ *testing.T, a *owner) *owner { a.puts(60); return a },
	"recorded bound": func(t *testing.T, a *owner) *owner {
		a.record(t, Settings{UploadAhead: 2})
		a.puts(5)
		return a
	},
	"earlier epoch": func(t *testing.T, a *owner) *owner {
		a.puts(2)
		c, _ := restore(t, a.b, a.id, "a")
		c.puts(1)
		return c
	},
}

func wantGapAt(t *testing.T, err error, key string) {
	t.Helper()
	if !errors.Is(err, ErrGap) || !strings.Contains(err.Error(), key) {
		t.Fatalf("got %v, want a gap at %s", err, key)
	}
}

func TestHoleIsRefusedBeforeFencing(t *testing.T) {
	for name, shape := range holeShapes {
		t.Run(name, func(t *testing.T) {
			b, id := newMemBucket(), uuid.New()
			a, _ := attach(t, b, id, want(1, 1, 0), "a")
			all, key := shape(t, a).img.tags(), LogKey(id, Position{Epoch: 1, Seq: 2})
			body, puts := b.body(key), b.count("put")
			b.set(key, nil)
			info, err := Inspect(ctx, b, id, true)
			if err != nil || info.Cut.Objects == 0 {
				t.Fatalf("%+v, %v", info, err)
			}
			wantGapAt(t, info.Err, key)
			_, _, err = Restore(ctx, b, id, NewIdentity(uuid.New()), Replay{})
			wantGapAt(t, err, key)
			_, err = CloseOlder(ctx, b, id, want(3, LineageStride, math.MaxUint64), Replay{})
			wantGapAt(t, err, key)
			if b.count("put") != puts {
				t.Fatal("a refusal wrote to the bucket")
			}
			b.set(key, body)
			d, _ := restore(t, b, id, "d")
			wantTags(t, d, all)
		})
	}
}

func TestHoleWithAllowLoss(t *testing.T) {
	for name, shape := range holeShapes {
		t.Run(name, func(t *testing.T) {
			b, id := newMemBucket(), uuid.New()
			a, _ := attach(t, b, id, want(1, 1, 0), "a")
			old, key := shape(t, a), LogKey(id, Position{Epoch: 1, Seq: 2})
			body := b.body(key)
			b.set(key, nil)
			var d *owner
			for range 2 { // the first attempt crashes before its checkpoint
				_, _, err := Restore(ctx, b, id, NewIdentity(uuid.New()), Replay{})
				wantGapAt(t, err, key)
				img := newImage(t, b, id)
				w, state, err := RestoreWith(ctx, b, id, NewIdentity(uuid.New()), img.replay(), RestoreOptions{AllowLoss: true})
				if err != nil || state.Cut.Objects == 0 || state.Generation <= old.generation {
					t.Fatalf("%+v, %v", state, err)
				}
				wantGapAt(t, state.Truncated, key)
				d = &owner{w, img, "d"}
			}
			d.checkpoint()
			d.puts(1)
			p, lsn, _ := old.Stored()
			wantErr(t, old.put(p.Seq, lsn+1, lsn+1), ErrFenced)
			b.set(key, body) // too late to count
			e, _ := restore(t, b, id, "e")
			wantTags(t, e, "ad")
		})
	}
}

func TestHoleWithinBoundIsReported(t *testing.T) {
	for _, ahead := range []int{2, DefaultUploadAhead, 64} {
		b, id := newMemBucket(), uuid.New()
		a, _ := attach(t, b, id, want(1, 1, 0), "a")
		if ahead != DefaultUploadAhead {
			a.record(t, Settings{UploadAhead: uint64(ahead)})
		}
		a.puts(2 + ahead)
		cut := Cut{Position{Epoch: 1, Seq: 2}, ahead}
		b.set(LogKey(id, cut.At), nil)
		if info, err := Inspect(ctx, b, id, true); err != nil || info.Err != nil || info.Cut != cut {
			t.Fatalf("%+v, %v", info, err)
		}
		d, state := restore(t, b, id, "d")
		if wantTags(t, d, "a"); state.Cut != cut {
			t.Fatalf("%+v", state)
		}
		next := uint64(3 + ahead)
		wantErr(t, a.put(next, next, next), ErrFenced)
	}
}

// A writer without a bound may leave any hole. Its successor refills it from the journal.
func TestHoleCoveredByJournal(t *testing.T) {
	b, id := newMemBucket(), uuid.New()
	a, _ := attach(t, b, id, want(1, 1, 0), "a")
	a.puts(60)
	b.set(LogKey(id, Position{Epoch: 1, Seq: 2}), nil)
	if _, state := attach(t, b, id, want(2, 1, 60), "c"); state.LSN != 1 {
		t.Fatalf("%+v", state)
	}
}

func TestHoleBeforeCheckpoint(t *testing.T) {
	b, id, _, _ := twoOwners(t)
	key := LogKey(id, Position{Epoch: 1, Seq: 2})
	b.set(key, nil)
	before := b.keys("")
	if info, err := Inspect(ctx, b, id, true); err != nil || len(info.Damaged) != 1 || info.Damaged[0].Key != key {
		t.Fatalf("%+v, %v", info, err)
	}
	_, _, err := RestoreWith(ctx, b, id, NewIdentity(uuid.New()), Replay{}, RestoreOptions{CheckData: true})
	if wantGapAt(t, err, key); !slices.Equal(before, b.keys("")) {
		t.Fatal("a refusal wrote to the bucket")
	}
	_, state, err := RestoreWith(ctx, b, id, NewIdentity(uuid.New()), Replay{}, RestoreOptions{CheckData: true, AllowLoss: true})
	if err != nil || state.LSN != 5 || len(state.Missing) != 1 {
		t.Fatalf("%+v, %v", state, err)
	}
}

// Objects behind a fence are no loss if the log has continued without a need for them.
func TestRestoreReportsNoEarlierCut(t *testing.T) {
	for name, history := range map[string]func(*testing.T, *owner){
		"failover": func(t *testing.T, a *owner) {
			wantErr(t, a.put(3, 3, 3), nil)
			attach(t, a.b, a.id, want(2, 1, 3), "c")
		},
		"finished restore": func(t *testing.T, a *owner) {
			wantErr(t, a.put(3, 3, 3), nil)
			c, _ := restore(t, a.b, a.id, "c")
			c.checkpoint()
		},
		"upload after a restore": func(t *testing.T, a *owner) {
			restore(t, a.b, a.id, "c")
			wantErr(t, a.put(3, 3, 3), nil)
		},
		"failover after an interrupted restore": func(t *testing.T, a *owner) {
			wantErr(t, a.put(3, 3, 3), nil)
			b := faulty.Wrap(a.b)
			b.Add(faulty.Fault{Op: objectstore.OpPut, Prefix: LogKey(a.id, Position{Epoch: 2}), Err: objectstore.ErrDenied})
			_, _, err := Restore(ctx, b, a.id, NewIdentity(uuid.New()), Replay{})
			wantErr(t, err, objectstore.ErrDenied)
			attach(t, a.b, a.id, want(2, 1, 3), "c")
		},
	} {
		t.Run(name, func(t *testing.T) {
			a, _ := attach(t, newMemBucket(), uuid.New(), want(1, 1, 0), "a")
			a.puts(1)
			history(t, a)
			if _, state := restore(t, a.b, a.id, "d"); state.Cut != (Cut{}) {
				t.Errorf("%+v", state.Cut)
			}
		})
	}
}

// pastALostObject returns an owner that has stored objects 1 to 3, of which the bucket has lost 2.
func pastALostObject(t *testing.T) (*memBucket, *owner, Position) {
	b, hole := newMemBucket(), Position{Epoch: 1, Seq: 2}
	a, _ := attach(t, b, uuid.New(), want(1, 1, 0), "a")
	a.record(t, Settings{UploadAhead: 2})
	a.puts(3)
	b.set(LogKey(a.id, hole), nil)
	return b, a, hole
}

// A fence in the hole discards all that follows it, so the former owner must have been stopped by then.
func TestInterruptedRestoreStopsTheOwnerBeforeItCuts(t *testing.T) {
	for nth := 2; ; nth++ {
		b, a, hole := pastALostObject(t)
		failing := faulty.Wrap(b)
		failing.Add(faulty.Fault{Op: objectstore.OpPut, Nth: nth, Err: objectstore.ErrDenied})
		if _, _, err := Restore(ctx, failing, a.id, NewIdentity(uuid.New()), Replay{}); err == nil {
			return
		}
		wantErr(t, a.put(4, 4, 4), ErrFenced)
		if _, state := restore(t, b, a.id, "d"); state.Cut != (Cut{hole, 1}) {
			t.Errorf("put %d: %+v", nth, state.Cut)
		}
	}
}

// The former owner uploads after the restore has found the hole, and before its first fence.
func TestRestoreLooksAgainBeforeItCuts(t *testing.T) {
	racing := func(t *testing.T, uploads int, refill bool) (*memBucket, *owner, Position) {
		b, a, hole := pastALostObject(t)
		b.hook = func(op, _ string) error {
			if op == "put" {
				b.hook = nil
				a.puts(uploads)
				if _, body := a.object(2, 2, 2); refill {
					b.set(LogKey(a.id, hole), body)
				}
			}
			return nil
		}
		return b, a, hole
	}
	t.Run("counts the upload", func(t *testing.T) {
		b, a, hole := racing(t, 1, false)
		if _, state := restore(t, b, a.id, "d"); state.Cut != (Cut{hole, 2}) {
			t.Errorf("%+v", state.Cut)
		}
	})
	t.Run("refuses a proven loss", func(t *testing.T) {
		b, a, hole := racing(t, 2, false)
		_, _, err := Restore(ctx, b, a.id, NewIdentity(uuid.New()), Replay{})
		wantGapAt(t, err, LogKey(a.id, hole))
		if b.body(LogKey(a.id, hole)) != nil {
			t.Error("the lost object cannot be copied back")
		}
	})
	t.Run("takes a late object", func(t *testing.T) {
		b, a, _ := racing(t, 1, true)
		if _, state := restore(t, b, a.id, "d"); state.Cut != (Cut{}) || state.LSN != 4 {
			t.Errorf("%+v", state)
		}
		wantErr(t, a.put(5, 5, 5), ErrFenced)
		if _, state := restore(t, b, a.id, "e"); state.Cut != (Cut{}) || state.LSN != 4 {
			t.Errorf("the next restore: %+v", state)
		}
	})
}
