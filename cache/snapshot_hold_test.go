package cache

import (
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
)

func TestGroupSnapshotKeepsWriteOrder(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		site := r.elsewhere()
		volumes, group := []*Volume{r.v, create(t, site.e, site.config(2))}, uuid.New()
		var application sync.WaitGroup
		application.Go(func() { // each write depends on the one before
			for c := byte('a'); c <= 'z'; c++ {
				for _, v := range volumes {
					if err := tryPut(t.Context(), v, 0, letterBytes, c, false); err != nil {
						t.Error(err)
					}
				}
				time.Sleep(10 * time.Millisecond)
			}
		})
		for _, v := range volumes {
			time.Sleep(25 * time.Millisecond)
			succeed(t, v.HoldWrites(group, time.Second))
		}
		for _, v := range volumes {
			time.Sleep(25 * time.Millisecond)
			_, err := v.CreateSnapshot(t.Context(), "s", SnapshotOptions{Group: group})
			succeed(t, err)
		}
		application.Wait()
		for _, v := range volumes {
			r.wantSnapshot(v, "s", "c")
			r.want(v, "z")
		}
	})
}

func TestHoldExpires(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		group, began := uuid.New(), time.Now()
		if r.v.HoldWrites(group, time.Hour) == nil {
			t.Fatal("a hold beyond MaxHold was accepted")
		}
		succeed(t, r.v.HoldWrites(group, time.Second))
		wantErrorIs(t, r.v.HoldWrites(uuid.New(), time.Second), ErrBusy)
		r.v.ReleaseWrites(uuid.New())
		r.write(r.v, "b")
		if waited := time.Since(began).Round(100 * time.Millisecond); waited != time.Second {
			t.Fatalf("the write waited %v", waited)
		}
		_, err := r.v.CreateSnapshot(t.Context(), "s", SnapshotOptions{Group: group})
		wantErrorIs(t, err, ErrHoldExpired)
		if list := r.v.Snapshots(); len(list) != 0 {
			t.Fatalf("a snapshot was taken: %v", list)
		}
	})
}
