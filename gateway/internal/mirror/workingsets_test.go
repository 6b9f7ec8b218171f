package mirror

import (
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const listsPrefix = "working-sets/"

// storeList stores a working set, and leaves the mirror a second.
func (r *rig) storeList(v *cache.Volume, snapshot uuid.UUID) {
	r.t.Helper()
	_, err := volumelog.WorkingSetStore{Bucket: r.set.Tap(r.from), Volume: v.ID(), Snapshot: snapshot}.Store(r.ctx, []byte("list"))
	r.must(err)
	time.Sleep(time.Second)
}

// wantLists requires the same n lists in both buckets.
func (r *rig) wantLists(n int) {
	r.t.Helper()
	if first, second := r.list(r.first, listsPrefix), r.list(r.second, listsPrefix); len(first) != n || !slices.Equal(first, second) {
		r.t.Fatalf("want %d lists, but the source has %v and the mirror %v", n, first, second)
	}
}

func TestWorkingSetsReachTheMirror(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.wait(v)
		for range 3 {
			r.storeList(v, uuid.Nil)
			r.wantLists(1)
		}
		if records := r.list(r.first, "mirrors/"); len(records) > 0 {
			t.Errorf("the old revisions have records: %v", records)
		}

		r.set.Remove(r.mirror)
		r.storeList(v, uuid.Nil)
		r.start()
		time.Sleep(5 * time.Second)
		r.wantLists(1)

		r.to.Add(faulty.Fault{Prefix: listsPrefix})
		r.storeList(v, uuid.Nil)
		time.Sleep(10 * time.Second)
		r.to.Clear()
		time.Sleep(time.Minute)
		r.wantLists(1)
	})
}

func TestMirrorDoesNotWaitForWorkingSets(t *testing.T) {
	for _, fault := range []faulty.Fault{{Prefix: listsPrefix, Action: faulty.Hang}, {Prefix: listsPrefix, Err: objectstore.ErrDenied}} {
		run(t, nil, func(r *rig) {
			r.to.Add(fault)
			v := r.create("v")
			r.storeList(v, uuid.Nil)
			r.write(v, 2)
			r.wait(v)
			found, err := r.mirror.Verify(r.ctx, v.ID())
			if s := r.mirror.Status(v.ID()); err != nil || found.Copied > 0 || s.State != Current || s.Lag > 0 {
				t.Errorf("verified %+v (%v), status %+v", found, err, s)
			}
			r.mirror.Hold(r.ctx, v.ID())()
		})
	}
}

func TestRestoredCopyKeepsItsWorkingSet(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.storeList(v, uuid.Nil)
		time.Sleep(5 * time.Second)
		before := r.list(r.second, listsPrefix)
		r.restore(r.second, v.ID(), cache.RestoreOptions{})
		for range 2 { // before and after the stream has noticed
			r.storeList(v, uuid.Nil)
			r.write(v, 1)
			time.Sleep(5 * time.Second)
		}
		if after := r.list(r.second, listsPrefix); len(after) != 1 || !slices.Equal(before, after) {
			t.Errorf("%v became %v", before, after)
		}
	})
}

func TestWorkingSetsGoWithTheirSnapshots(t *testing.T) {
	run(t, nil, func(r *rig) {
		r.level5.Store(true)
		v := r.create("v")
		a, b := r.clone(v, "a"), r.clone(v, "b")
		r.must(r.mirror.Wait(r.ctx, v.ID(), a.ID(), b.ID()))
		snapshots := v.Snapshots()
		for _, id := range []uuid.UUID{uuid.Nil, snapshots[0].ID, snapshots[1].ID, uuid.New()} { // the last is in no checkpoint yet
			r.storeList(v, id)
		}
		r.must(v.DeleteSnapshot(r.ctx, "a"))
		r.churn(v)
		r.wantLists(4) // its clone pins it

		r.purge(a)
		r.churn(v)
		time.Sleep(3 * deleteAfter)
		r.wantLists(3)

		r.purge(v)
		time.Sleep(3 * deleteAfter)
		r.wantLists(1)
		r.set.Remove(r.mirror)
		r.storeList(v, snapshots[1].ID)
		r.start()
		time.Sleep(5 * time.Second)
		r.wantLists(1)

		r.purge(b)
		time.Sleep(3 * deleteAfter)
		r.wantLists(0)
	})
}
