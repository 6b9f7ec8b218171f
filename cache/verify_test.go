package cache

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/isergate/isergate/objectstore"
)

func TestVerifyAndAcceptLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeObjects(t)
		repair := w.breakObject(t, w.dataKey(2), "corrupt")
		w.run(t, func(v *Volume, events *eventTrail) {
			want := []DamagedObject{{Key: w.dataKey(2), Bytes: 4096, Start: 4096, End: 8192}}
			if got, err := v.Verify(t.Context()); err != nil || got.Objects != 3 || !slices.Equal(got.Damaged, want) {
				t.Fatalf("Verify: %+v, %v", got, err)
			}
			wantDamage(t, v, w.dataKey(2))
			want[0].Accepted = true
			if got, err := v.AcceptLoss(t.Context()); err != nil || !slices.Equal(got, want) || events.text("bucket_loss_accepted") == "" {
				t.Fatalf("AcceptLoss: %+v, %v", got, err)
			}
			wantNoDamage(t, v)
		})
		w.run(t, func(v *Volume, _ *eventTrail) {
			wantUnreadable(t, v, 1) // never zeros
			wantNoDamage(t, v)
		})
		w.restoreElsewhere(t, func(v *Volume) {
			wantBytes(t, v, 8192, 4096, 3)
			wantUnreadable(t, v, 1)
			wantNoDamage(t, v)

			repair()
			w.breakObject(t, w.dataKey(1), "corrupt") // the acceptance does not cover this one
			if got, err := v.Verify(t.Context()); err != nil || len(got.Damaged) != 1 {
				t.Fatalf("Verify: %+v, %v", got, err)
			}
			wantDamage(t, v, w.dataKey(1))
			wantBytes(t, v, 4096, 4096, 2)
		})
	})
}

// A restore needs the header of an overwritten object, or a checkpoint after it.
func TestVerifyRepairsLogAndCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeObjects(t)
		w.run(t, func(v *Volume, _ *eventTrail) {
			putObject(t, v, 1, 7)
			key := w.dataKey(2)
			for range 2 {
				w.breakObject(t, key, "missing")
				if got, err := v.Verify(t.Context()); err != nil || len(got.Damaged) != 0 {
					t.Fatalf("Verify: %+v, %v", got, err)
				}
				wantNoDamage(t, v)
				combine(t, w, w, w).restoreElsewhere(t, func(v *Volume) {
					if got := firstBlocks(t, v); got != "173" {
						t.Errorf("without %s: restored %s", key, got)
					}
				})
				parts, err := w.bucket.List(t.Context(), "volumes/"+v.id.String()+"/checkpoint-part/", "", 1)
				succeed(t, err)
				key = parts[0].Key
			}
		})
	})
}

func TestVerifyDoesNotTakeOutageForDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeObjects(t)
		w.run(t, func(v *Volume, _ *eventTrail) {
			w.setFault(func(op string) error {
				if op == "get" {
					return objectstore.ErrTransient
				}
				return nil
			})
			if _, err := v.Verify(t.Context()); !errors.Is(err, objectstore.ErrTransient) {
				t.Errorf("Verify: %v", err)
			}
			wantNoDamage(t, v)
		})
	})
}
