package cache

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// threeObjects returns a stopped node whose volume reads "123", from objects 1/1 to 1/3.
func threeObjects(t *testing.T) *world {
	w := newWorld()
	e, _ := w.openLazy(t, testNode)
	defer closeEngine(t, e)
	v := create(t, e, w.config("a", 1))
	for i := range byte(3) {
		putObject(t, v, int64(i), i+1)
	}
	succeed(t, e.Drain(t.Context()))
	return w
}

func (w *world) dataKey(seq uint64) string {
	return volumelog.LogKey(w.config("a", 1).ID, volumelog.Position{Epoch: 1, Seq: seq})
}

// breakObject makes an object "missing", "corrupt" or "short".
func (w *world) breakObject(t *testing.T, key, how string) (repair func()) {
	body, err := w.bucket.Get(t.Context(), key, 1<<20)
	succeed(t, err)
	succeed(t, w.bucket.Delete(t.Context(), key))
	bad := slices.Clone(body)
	switch how {
	case "corrupt":
		bad[len(bad)-20] ^= 1
		succeed(t, w.bucket.PutIfAbsent(t.Context(), key, bad))
	case "short":
		succeed(t, w.bucket.PutIfAbsent(t.Context(), key, bad[:len(bad)-20]))
	}
	return func() {
		succeed(t, w.bucket.Delete(t.Context(), key))
		succeed(t, w.bucket.PutIfAbsent(t.Context(), key, body))
	}
}

func wantUnreadable(t *testing.T, v *Volume, block int64) {
	t.Helper()
	if _, err := v.Read(t.Context(), block*4096, 4096); !errors.Is(err, ErrUnreadable) {
		t.Fatalf("read of block %d: %v", block, err)
	}
}

func wantDamage(t *testing.T, v *Volume, text string) {
	t.Helper()
	if s := v.Status(); s.State != StateDegraded || s.ContractMet || !strings.Contains(s.Reason, text) {
		t.Errorf("state %s, contract met %v, reason %q", s.State, s.ContractMet, s.Reason)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	undo, retire := v.Retire(ctx)
	undo()
	for call, err := range map[string]error{"Wait": v.Wait(ctx, Object), "Drain": v.e.Drain(ctx), "Retire": retire} {
		if !errors.Is(err, ErrBucketDamaged) || !strings.Contains(err.Error(), text) {
			t.Errorf("%s: %v", call, err)
		}
	}
	succeed(t, v.Wait(ctx, Local))
}

func wantNoDamage(t *testing.T, v *Volume) {
	t.Helper()
	if s := v.Status(); s.State != StateAvailable || !s.ContractMet {
		t.Errorf("state %s, reason %q", s.State, s.Reason)
	}
	succeed(t, v.e.Drain(t.Context()))
}

func TestDamageIsReportedUntilRepaired(t *testing.T) {
	for _, how := range []string{"missing", "corrupt", "short"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := threeObjects(t)
				key := w.dataKey(2)
				repair := w.breakObject(t, key, how)
				w.run(t, func(v *Volume, events *eventTrail) {
					wantUnreadable(t, v, 1)
					put(t, v, 0, 4096, 4)
					wantDamage(t, v, key)
					if dirty := v.Status().DirtyBytes; dirty != 0 || !strings.Contains(events.text("bucket_damaged"), key) {
						t.Errorf("%d dirty bytes, event %q", dirty, events.text("bucket_damaged"))
					}
				})
				w.setFault(func(op string) error {
					if op == "list" {
						return objectstore.ErrTransient
					}
					return nil
				})
				w.run(t, func(v *Volume, events *eventTrail) {
					wantDamage(t, v, key) // known without the bucket
					w.setFault(nil)
					repair()
					time.Sleep(10 * time.Minute)
					if events.text("bucket_damage_cleared") == "" {
						t.Error("the repair went unnoticed")
					}
					wantNoDamage(t, v)
				})
				w.run(t, func(v *Volume, events *eventTrail) {
					if text := events.text("bucket_damaged"); text != "" || firstBlocks(t, v) != "423" {
						t.Errorf("after the repair: %q", text)
					}
				})
			})
		})
	}
}

func TestDamageEndsWhenDataIsOverwritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeObjects(t)
		w.breakObject(t, w.dataKey(2), "missing")
		w.run(t, func(v *Volume, _ *eventTrail) {
			wantUnreadable(t, v, 1)
			put(t, v, 4096, 512, 7)
			wantDamage(t, v, w.dataKey(2))
			putObject(t, v, 1, 7)
			wantNoDamage(t, v)
		})
		w.restoreElsewhere(t, func(v *Volume) {
			wantNoDamage(t, v)
			if got := firstBlocks(t, v); got != "173" {
				t.Errorf("restored %s", got)
			}
		})
	})
}

func TestDamageFoundByAttach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeObjects(t)
		repair := w.breakObject(t, w.dataKey(3), "missing")
		w.run(t, func(v *Volume, _ *eventTrail) {
			put(t, v, 0, 4096, 4)
			wantDamage(t, v, "uploads are stopped")
			repair()
			time.Sleep(time.Minute)
			wantNoDamage(t, v)
		})
	})
}

func TestDamageIsKnownToNextOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeObjects(t)
		w.breakObject(t, w.dataKey(2), "corrupt")
		w.run(t, func(v *Volume, _ *eventTrail) {
			wantUnreadable(t, v, 1)
			synctest.Wait()
		})
		combine(t, newWorld(), newWorld(), w).run(t, func(v *Volume, _ *eventTrail) { wantDamage(t, v, w.dataKey(2)) })
		w.restoreElsewhere(t, func(v *Volume) { wantDamage(t, v, w.dataKey(2)) })
	})
}
