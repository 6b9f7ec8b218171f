package cache

import (
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// newStandbySite is newFamilySite with a read cache on disk, and another node identity.
func newStandbySite(t *testing.T, w *world) *familyRig {
	o := w.options(t)
	o.FormatLevel, o.MasterKeys = formatLevel4, volumelog.NewKeyRing(volumelog.MasterKey{1})
	o.Node, o.ReadCacheBytes, o.JournalBytes = uuid.UUID{2}, 4<<20, 4<<20
	e, err := Open(t.Context(), o)
	succeed(t, err)
	t.Cleanup(func() { _ = e.Close(context.Background()) }) // fails after a crash
	return &familyRig{t: t, w: w, e: e}
}

func standbyOf(t *testing.T, b *objectstore.Mem) *familyRig {
	w := newWorld()
	w.bucket = b
	return newStandbySite(t, w)
}

func (r *familyRig) follow(id byte) *Follower {
	r.t.Helper()
	f, err := r.e.Follow(r.config(id))
	succeed(r.t, err)
	return f
}

func (r *familyRig) upload(v *Volume, content string) {
	r.t.Helper()
	r.write(v, content)
	succeed(r.t, v.Wait(r.t.Context(), Object))
}

func copyOfBucket(t *testing.T, from *objectstore.Mem) *objectstore.Mem {
	to := objectstore.NewMem()
	all, err := from.List(t.Context(), "", "", 1000)
	succeed(t, err)
	for _, o := range all {
		body, err := from.Get(t.Context(), o.Key, o.Size)
		succeed(t, err)
		succeed(t, to.PutIfAbsent(t.Context(), o.Key, body))
	}
	return to
}

func TestPromotionKeepsMapAndCache(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		site := standbyOf(t, r.w.bucket)
		site.w.setFault(func(op string) error {
			if op == "put" || op == "delete" {
				t.Errorf("the follower made a %s request", op)
			}
			return nil
		})
		f := site.follow(1)
		keepUp := func() {
			succeed(t, f.CatchUp(t.Context()))
			if got, want := f.Status().LSN, r.v.Status().Watermarks.Object.LSN; got != want {
				t.Fatalf("the follower is at LSN %d, the owner at %d", got, want)
			}
			_, err := f.Warm(t.Context(), []uint32{0, 1})
			succeed(t, err)
		}
		r.snapshot(r.v, "s")
		for _, content := range []string{"bbbbbbbb", "_c_c_c_c", "d.d"} { // collection overtakes the follower
			r.upload(r.v, content)
			r.settle()
			keepUp()
		}
		r.crash(nil) // a new epoch
		r.upload(r.v, "____e")
		keepUp()
		succeed(t, site.e.Close(t.Context()))
		site.w.setFault(nil)
		site = newStandbySite(t, site.w)
		if f = site.follow(1); f.Status().LSN == 0 {
			t.Fatal("the map was lost in a restart")
		}

		r.upload(r.v, "________f")
		v := site.restore(1)
		wantErrorIs(t, f.CatchUp(t.Context()), ErrClosed)
		succeed(t, f.Drop())
		site.want(v, "d.dcecbc")
		if s := v.CacheStatus(); s.MissBytes != 0 || s.HitBytes == 0 {
			t.Fatalf("after the promotion: %+v", s)
		}
		site.want(v, "d.dcecbcf")
		site.wantSnapshot(v, "s", "aaaa.")
		wantErrorIs(t, r.v.CheckOwner(t.Context()), ErrFenced)
	})
}

// The power fails before each durable step of following and promoting.
func TestPromotionAfterACrash(t *testing.T) {
	for step, more := 0, true; more && !t.Failed(); step++ {
		withFamily(t, func(t *testing.T, r *familyRig) {
			r.upload(r.v, "_bb_c")
			r.settle()
			site := standbyOf(t, r.w.bucket)
			f := site.follow(1)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var steps atomic.Int64
			site.w.setFault(func(op string) error {
				if (op == "put" || op == "apply" || op == "drop" || strings.Contains(op, "sync")) && steps.Add(1) > int64(step) {
					cancel()
					return errPower
				}
				return nil
			})
			err := f.CatchUp(ctx)
			if r.upload(r.v, "d"); err == nil {
				_, _, _ = site.e.Restore(ctx, VolumeConfig{ID: r.v.id, Bucket: site.config(1).Bucket})
			}
			more = ctx.Err() != nil
			next := site.w.crash(rand.New(rand.NewPCG(uint64(step), 1)))
			_ = site.e.Close(t.Context())
			site = newStandbySite(t, next)
			if step%2 == 0 {
				succeed(t, site.follow(1).CatchUp(t.Context()))
			}
			site.want(site.restore(1), "dbbac")
		})
	}
}

// Two copies of a bucket go on with the same epochs and LSNs, but different data.
func TestFollowerNeverMixesHistories(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		r.upload(r.v, "b")
		r.settle()
		var buckets [2]*objectstore.Mem
		for i, content := range []string{"_x", "__y"} {
			buckets[i] = copyOfBucket(t, r.w.bucket)
			other := standbyOf(t, buckets[i])
			other.upload(other.restore(1), content)
		}
		site := standbyOf(t, buckets[0])
		f := site.follow(1)
		succeed(t, f.CatchUp(t.Context()))
		_, err := f.Warm(t.Context(), []uint32{0})
		succeed(t, err)
		f.Close()

		site.w.bucket = buckets[1]
		wantErrorIs(t, site.follow(1).CatchUp(t.Context()), volumelog.ErrDiverged)
		site.want(site.restore(1), "baya")
	})
}

func TestFollowerOfACloneAndAPurge(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		site := standbyOf(t, r.w.bucket)
		f, gone := site.follow(2), site.follow(1)
		wantErrorIs(t, f.CatchUp(t.Context()), volumelog.ErrNoVolume)
		r.snapshot(r.v, "s")
		clone := r.clone(r.v, 2)
		succeed(t, f.CatchUp(t.Context()))
		r.upload(clone, "_b")
		succeed(t, f.CatchUp(t.Context()))
		succeed(t, gone.CatchUp(t.Context()))
		succeed(t, r.e.Forget(t.Context(), r.v.id, r.config(1).Bucket, true))
		wantErrorIs(t, gone.CatchUp(t.Context()), volumelog.ErrPurged)
		gone.Close()
		site.want(site.restore(2), "abaa")

		succeed(t, site.e.DropFollowed(func(uuid.UUID) bool { return false }))
		if left, err := site.w.store.Volumes(); len(left) != 1 || left[0] != clone.id || err != nil {
			t.Fatalf("maps in the store: %v, %v", left, err)
		}
	})
}

func TestCompareWithAnotherSite(t *testing.T) {
	for _, mirrored := range []bool{false, true} {
		withFamily(t, func(t *testing.T, r *familyRig) {
			r.upload(r.v, "b")
			r.settle()
			bucket := r.w.bucket
			if mirrored {
				bucket = copyOfBucket(t, bucket)
			}
			expect := func(want Comparison) {
				t.Helper()
				if got, err := r.v.Compare(t.Context(), bucket); got != want || err != nil {
					t.Fatalf("mirrored %v: got %+v, %v, want %+v", mirrored, got, err, want)
				}
			}
			expect(Comparison{})
			site := standbyOf(t, bucket)
			site.upload(site.restore(1), "cc")
			expect(Comparison{Restored: true})
			r.write(r.v, "z")
			r.settle()
			expect(Comparison{Restored: true, Diverged: true})

			dir, err := r.v.SetAside(t.Context())
			if succeed(t, err); mirrored != (dir == "") { // its own bucket has taken the write
				t.Fatalf("mirrored %v: set aside in %q", mirrored, dir)
			}
			if !mirrored {
				file, err := r.e.opt.FS.OpenFile(filepath.Join(dir, "data"), os.O_RDONLY, 0)
				succeed(t, err)
				data := make([]byte, letterBytes)
				if _, err := file.ReadAt(data, 0); err != nil || string(data) != strings.Repeat("z", letterBytes) {
					t.Fatalf("the saved write is %.16q: %v", data, err)
				}
			}
		})
	}
}

func TestCompareSnapshotTables(t *testing.T) {
	for name, c := range map[string]struct {
		here, there func(r *familyRig, v *Volume)
		diverged    bool
	}{
		"anchors expire":        {},
		"a snapshot there":      {there: func(r *familyRig, v *Volume) { r.snapshot(v, "new") }},
		"a deletion there":      {there: deleteS},
		"a deletion at both":    {here: deleteS, there: deleteS},
		"a deletion here":       {here: deleteS, diverged: true},
		"a snapshot here":       {here: func(r *familyRig, v *Volume) { r.snapshot(v, "new") }, diverged: true},
		"a clone here":          {here: func(r *familyRig, v *Volume) { r.clone(v, 2) }, diverged: true},
		"a rollback here":       {here: func(r *familyRig, v *Volume) { succeed(r.t, v.Rollback(r.t.Context(), "s")) }, diverged: true},
		"a longer history here": {here: func(r *familyRig, v *Volume) { succeed(r.t, v.SetHistory(r.t.Context(), 2*time.Minute)) }, diverged: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newStandbySite(t, newWorld()) // with the default grace period: a collected log counts as a change
			r.v = create(t, r.e, r.config(1))
			r.snapshot(r.v, "s")
			succeed(t, r.v.SetHistory(t.Context(), time.Minute))
			r.upload(r.v, "b")
			time.Sleep(10 * time.Second)
			before, mirror := r.v.History().Start, copyOfBucket(t, r.w.bucket)
			site := standbyOf(t, mirror)
			if v := site.restore(1); c.there != nil {
				c.there(site, v)
				succeed(t, v.Wait(t.Context(), Object))
			}
			if c.here != nil {
				c.here(r, r.v)
			}
			time.Sleep(3 * time.Minute)
			if !r.v.History().Start.After(before) {
				t.Fatalf("%s: no anchor has expired", name)
			}
			if got, err := r.v.Compare(t.Context(), mirror); got != (Comparison{true, c.diverged}) || err != nil {
				t.Errorf("%s: %+v, %v", name, got, err)
			}
		})
	}
}

func deleteS(r *familyRig, v *Volume) { succeed(r.t, v.DeleteSnapshot(r.t.Context(), "s")) }
