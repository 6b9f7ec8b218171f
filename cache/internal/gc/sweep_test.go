package gc

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/parttest"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestWindowsBoundMemoryAndFreeAsMuch(t *testing.T) {
	defer func(n int) { windowObjects = n }(windowObjects)
	run := func(window int) (u Usage, largest int) {
		windowObjects = window
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, parttest.Config{}, Options{Manual: true, Grace: time.Minute})
			r.thin()
			r.Must(r.Edit(t.Context(), volumelog.TableEdit{Op: volumelog.EditCreate, New: volumelog.Snapshot{ID: uuid.New(), Name: "old"}}))
			r.thin()
			for range 2 {
				_, err := r.c.Collect(t.Context(), Request{})
				r.Must(err)
				time.Sleep(time.Minute)
			}
			r.Must(r.c.betweenCycles(t.Context(), func(ctx context.Context) error {
				_, err := (&cycle{job: r.c.current}).sweepWith(ctx, func(in *inventory) error {
					largest = max(largest, len(in.Objects))
					return nil
				})
				return err
			}))
			r.Must(r.Read(0, 4<<20))
			r.Must(volumelog.CheckCopy(t.Context(), r.Home.Bucket, r.Env.ID, volumelog.Uploaded{}, volumelog.DepthPayloads))
			u = r.c.Usage()
		})
		return u, largest
	}
	whole, all := run(1000)
	windowed, largest := run(16)
	if largest > 16 || all < 64 || windowed.LiveBytes != whole.LiveBytes || windowed.StoredBytes > whole.StoredBytes*11/10 {
		t.Errorf("at most %d objects at once: %+v; all %d: %+v", largest, windowed, all, whole)
	}
}

func TestExpiryStartsACycleOnlyIfItFreesEnough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, parttest.Config{}, Options{})
		ids := []uuid.UUID{{1}, {2}, {3}, {4}, {5}, {6}}
		for i, id := range ids {
			if i == 1 {
				r.Write(0, 1<<20) // the first snapshot keeps the old data
			}
			r.Must(r.Edit(t.Context(), volumelog.TableEdit{Op: volumelog.EditCreate, New: volumelog.Snapshot{ID: id, Name: fmt.Sprint(i), Schedule: "hourly"}}))
		}
		time.Sleep(time.Hour)
		for i, want := range []struct {
			snapshot        int
			wait            time.Duration
			requests, freed int64
		}{
			{3, time.Hour, 1, 0}, {0, time.Hour, 100, 1 << 20}, {4, 25 * time.Hour, 100, 1},
		} {
			requests, deleted := r.requests(), r.Home.Counters.Deleted.Load()
			r.Must(r.Edit(t.Context(), volumelog.TableEdit{Op: volumelog.EditDelete, Snapshot: ids[want.snapshot]}))
			time.Sleep(want.wait)
			if requests, deleted = r.requests()-requests, r.Home.Counters.Deleted.Load()-deleted; requests > want.requests || deleted < want.freed {
				t.Errorf("snapshot %d: %d requests freed %d bytes", i, requests, deleted)
			}
		}
	})
}

func TestVersionsOfAnObjectCountOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, parttest.Config{Bytes: 1 << 20}, Options{Manual: true, Grace: time.Hour})
		r.thin()
		r.snapshot("s", "")
		_, err := r.c.Collect(t.Context(), Request{})
		r.Must(err)
		// With a single checkpoint nothing is dead, not even the originals of thinned objects.
		checkpoints, err := r.Home.Bucket.List(t.Context(), "volumes/"+r.Env.ID.String()+"/checkpoint/", "", 1)
		r.Must(err)
		r.Must(r.Home.Bucket.Delete(t.Context(), checkpoints[0].Key))
		_, err = r.c.Collect(t.Context(), Request{DryRun: true})
		if u := r.c.Usage(); err != nil || u.LiveBytes != 1<<20 || u.StoredBytes < 2<<20 {
			t.Errorf("%+v: %v", u, err)
		}
	})
}

func TestRelocatedExtentsNeverOverlap(t *testing.T) {
	at := func(start, sectors uint64) extent.Extent { return extent.Extent{Start: start, Sectors: sectors} }
	got := disjoint([]extent.Extent{at(16, 8), at(0, 16), at(16, 8), at(4, 2), at(8, 12), at(24, 1)})
	if want := []extent.Extent{at(0, 16), at(16, 8), at(24, 1)}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
