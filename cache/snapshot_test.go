package cache

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// familyRig is an engine with a volume and its clones. Content is written as a string with one
// letter for each 16 KiB, where '.' is zeros and '_' leaves the range as it is.
type familyRig struct {
	t *testing.T
	w *world
	e *Engine
	v *Volume
}

const letterBytes = 16 << 10

func newFamilySite(t *testing.T, w *world, tune ...func(*Options)) *familyRig {
	o := w.options(t)
	o.FormatLevel, o.MasterKeys = formatLevel4, volumelog.NewKeyRing(volumelog.MasterKey{1})
	o.Collection, o.JournalBytes = CollectionOptions{Grace: NoGrace, MinBytes: 1}, 4<<20
	for _, f := range tune {
		f(&o)
	}
	e, err := Open(t.Context(), o)
	succeed(t, err)
	t.Cleanup(func() { _ = e.Close(context.Background()) }) // fails after a crash
	return &familyRig{t: t, w: w, e: e}
}

// withFamily runs test in fake time, on an encrypted volume that holds "aaaa".
func withFamily(t *testing.T, test func(t *testing.T, r *familyRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := newFamilySite(t, newWorld())
		r.v = create(t, r.e, r.config(1))
		r.write(r.v, "aaaa")
		test(t, r)
	})
}

func (r *familyRig) config(id byte) VolumeConfig {
	cfg := r.w.config(fmt.Sprint("v", id), id)
	cfg.Encrypt = true
	return cfg
}

// elsewhere returns a site that has only the bucket.
func (r *familyRig) elsewhere() *familyRig {
	w := newWorld()
	w.bucket = r.w.bucket
	return newFamilySite(r.t, w)
}

// crash cuts the power and restarts with the first volume. fault applies from the start.
func (r *familyRig) crash(fault func(string) error) {
	next := r.w.crash(rand.New(rand.NewPCG(1, 1)))
	_ = r.e.Close(r.t.Context())
	next.setFault(fault)
	*r = *newFamilySite(r.t, next)
	r.v = r.open(1)
}

func (r *familyRig) open(id byte) *Volume {
	v, err := r.e.Volume(r.t.Context(), r.config(id))
	succeed(r.t, err)
	synctest.Wait()
	return v
}

func (r *familyRig) restore(id byte) *Volume {
	r.t.Helper()
	v, _, err := r.e.Restore(r.t.Context(), VolumeConfig{ID: r.config(id).ID, Bucket: r.config(id).Bucket})
	succeed(r.t, err)
	return v
}

func (r *familyRig) write(v *Volume, content string) {
	r.t.Helper()
	for i, c := range []byte(content) {
		if off := int64(i) * letterBytes; c == '.' {
			succeed(r.t, v.Deallocate(r.t.Context(), []Range{{off, letterBytes}}, false))
		} else if c != '_' {
			put(r.t, v, off, letterBytes, c)
		}
	}
}

// want reads from the bucket, and checks that the volume holds one of the contents.
func (r *familyRig) want(v *Volume, contents ...string) string {
	r.t.Helper()
	for id := range byte(5) {
		v.e.tier.Memory.DropVolume(r.config(id).ID)
	}
	dropInheritedFrames(v)
	b, err := v.Read(r.t.Context(), 0, int64(len(contents[0]))*letterBytes)
	succeed(r.t, err)
	defer b.Release()
	got := ""
	for chunk := range slices.Chunk(bytes.Join(b.Buffers(), nil), letterBytes) {
		if got += string(max(chunk[0], '.')); bytes.Count(chunk, chunk[:1]) != len(chunk) {
			got += "?"
		}
	}
	if !slices.Contains(contents, got) {
		r.t.Fatalf("%s holds %q, want %q", v.destage.Settings().Name, got, contents)
	}
	return got
}

func (r *familyRig) snapshot(v *Volume, name string) Snapshot {
	r.t.Helper()
	s, err := v.CreateSnapshot(r.t.Context(), name, SnapshotOptions{})
	succeed(r.t, err)
	return s
}

func (r *familyRig) wantSnapshot(v *Volume, name, content string) {
	r.t.Helper()
	if s, err := v.WaitSnapshot(r.t.Context(), name); err != nil || s.Level != Object {
		r.t.Fatalf("snapshot %s is at level %v: %v", name, s.Level, err)
	}
	reader, err := r.e.OpenSnapshot(r.t.Context(), r.config(1).Bucket, v.id, name)
	succeed(r.t, err)
	defer reader.Close()
	r.want(reader.Volume(), content)
}

// settle lets automatic collection finish, and audits the bucket.
func (r *familyRig) settle() {
	r.t.Helper()
	time.Sleep(time.Minute)
	all, err := volumelog.ListWith(r.t.Context(), r.w.bucket, true, r.e.opt.MasterKeys)
	succeed(r.t, err)
	for _, v := range all {
		if v.Err != nil || len(v.Damaged) > 0 {
			r.t.Fatalf("audit of %s: %v %v", v.Name, v.Err, v.Damaged)
		}
	}
}

func (r *familyRig) objects(id byte, dir string) []objectstore.Info {
	list, err := r.w.bucket.List(r.t.Context(), "volumes/"+r.config(id).ID.String()+"/"+dir, "", 1000)
	succeed(r.t, err)
	return list
}

// wantStored checks how many letters of data and how many snapshots a volume has in the bucket.
func (r *familyRig) wantStored(id byte, letters int64, snapshots int) {
	r.t.Helper()
	var got int64
	for _, o := range r.objects(id, "log/") {
		got += o.Size / letterBytes
	}
	if n := len(r.objects(id, "snapshot/")); got != letters || n != snapshots {
		r.t.Fatalf("v%d stores %d letters and %d snapshots, want %d and %d", id, got, n, letters, snapshots)
	}
}

func wantErrorIs(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got error %v, want %v", err, want)
	}
}

func bucketOutage(op string) error {
	if slices.Contains([]string{"put", "get", "getrange", "list", "delete"}, op) {
		return objectstore.ErrTransient
	}
	return nil
}

// atEveryCrashPoint repeats a test, with a power cut before each durable step of the work that it
// passes to interrupt. That restarts the engine, and reports whether the work had succeeded.
func atEveryCrashPoint(t *testing.T, test func(t *testing.T, r *familyRig, interrupt func(work func(context.Context) error) bool)) {
	for step, more := int64(0), true; more && !t.Failed(); step++ {
		withFamily(t, func(t *testing.T, r *familyRig) {
			test(t, r, func(work func(context.Context) error) bool {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				var steps atomic.Int64
				r.w.setFault(func(op string) error {
					durable := op == "put" || op == "delete" || op == "apply" || op == "drop" || strings.Contains(op, "sync")
					if durable && steps.Add(1) > step {
						cancel()
						return errPower
					}
					return nil
				})
				err := work(ctx)
				time.Sleep(100 * time.Millisecond)
				if more = ctx.Err() != nil; !more {
					succeed(t, err)
					t.Logf("%d crash points", step)
				}
				r.crash(nil)
				return err == nil
			})
		})
	}
}

func TestSnapshotsDuringOutage(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		r.w.setFault(bucketOutage)
		began := time.Now()
		r.snapshot(r.v, "one")
		r.write(r.v, "_b.")
		r.snapshot(r.v, "two")
		succeed(t, r.v.DeleteSnapshot(t.Context(), "two"))
		r.write(r.v, "c")
		if s := r.snapshot(r.v, "two"); s.Level != Local || time.Since(began) > 10*time.Millisecond {
			t.Fatalf("level %v after %v", s.Level, time.Since(began))
		}
		r.write(r.v, "dddd")
		r.crash(bucketOutage)
		wantErrorIs(t, work.Within(t.Context(), time.Minute, func(ctx context.Context) error { return r.v.Rollback(ctx, "one") }), context.DeadlineExceeded)
		if list := r.v.Snapshots(); len(list) != 2 || list[0].Name != "one" || list[1].Level != Local {
			t.Fatalf("after the crash: %+v", list)
		}
		r.want(r.v, "dddd")
		r.w.setFault(nil)
		r.settle()
		v := r.elsewhere().restore(1)
		r.wantSnapshot(v, "one", "aaaa")
		r.wantSnapshot(v, "two", "cb.a")
		r.want(v, "dddd")
	})
}

func TestSnapshotCrash(t *testing.T) {
	testtier.SlowUnderRace(t)
	atEveryCrashPoint(t, func(t *testing.T, r *familyRig, interrupt func(func(context.Context) error) bool) {
		done := interrupt(func(ctx context.Context) error {
			_, err := r.v.CreateSnapshot(ctx, "s", SnapshotOptions{})
			return err
		})
		r.write(r.v, "bbbb")
		r.settle()
		if done || len(r.v.Snapshots()) > 0 {
			r.wantSnapshot(r.v, "s", "aaaa")
			succeed(t, r.v.DeleteSnapshot(t.Context(), "s"))
			r.settle()
		}
		r.wantStored(1, 4, 0)
	})
}

func TestCollectionContinuesWithSnapshots(t *testing.T) {
	atEveryCrashPoint(t, func(t *testing.T, r *familyRig, interrupt func(func(context.Context) error) bool) {
		r.snapshot(r.v, "s")
		for _, content := range []string{"bbbb", "cccc", "dddd"} {
			r.write(r.v, content)
			succeed(t, r.v.Wait(t.Context(), Object))
		}
		r.settle()
		r.wantStored(1, 8, 1)
		r.wantSnapshot(r.v, "s", "aaaa")
		if !interrupt(func(ctx context.Context) error { return r.v.DeleteSnapshot(ctx, "s") }) && len(r.v.Snapshots()) > 0 {
			succeed(t, r.v.DeleteSnapshot(t.Context(), "s"))
		}
		r.settle()
		r.wantStored(1, 4, 0)
		r.want(r.v, "dddd")
	})
}

func TestRollbackCrash(t *testing.T) {
	testtier.SlowUnderRace(t)
	atEveryCrashPoint(t, func(t *testing.T, r *familyRig, interrupt func(func(context.Context) error) bool) {
		r.snapshot(r.v, "old")
		succeed(t, r.v.Resize(t.Context(), 8<<20))
		r.write(r.v, "b._bb")
		r.snapshot(r.v, "new")
		r.wantSnapshot(r.v, "new", "b.abb")
		allowed := []string{"aaaa."}
		if !interrupt(func(ctx context.Context) error { return r.v.Rollback(ctx, "old") }) {
			allowed = append(allowed, "b.abb")
		}
		content := r.want(r.v, allowed...)
		r.write(r.v, "c")
		succeed(t, r.v.DeleteSnapshot(t.Context(), "old"))
		r.settle()
		v := r.elsewhere().restore(1)
		r.want(v, "c"+content[1:])
		r.wantSnapshot(v, "new", "b.abb")
		wantBytes(t, v, 7<<20, 4096, 0)
	})
}

func TestReadsWaitForJournaledRollback(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		s := r.snapshot(r.v, "s")
		r.write(r.v, "....")
		succeed(t, r.v.Wait(t.Context(), Object))
		r.w.setFault(bucketOutage)
		_, err := r.v.editTable(t.Context(), volumelog.TableEdit{Op: volumelog.EditRollback, Snapshot: s.ID})
		succeed(t, err)
		r.write(r.v, "_b")
		for range 2 {
			_, err = r.v.Read(t.Context(), 0, 4096)
			wantErrorIs(t, err, ErrBusy)
			r.crash(bucketOutage)
		}
		r.w.setFault(nil)
		r.want(r.v, "abaa")
	})
}

func TestDamagedSnapshot(t *testing.T) {
	for _, dir := range []string{"snapshot/", "checkpoint-part/", "log/0000000000000001/0000000000000001"} {
		withFamily(t, func(t *testing.T, r *familyRig) {
			r.snapshot(r.v, "s")
			r.write(r.v, "bbbb")
			_, err := r.v.Collect(t.Context(), CollectOptions{})
			succeed(t, err)
			key := r.objects(1, dir)[0].Key
			if succeed(t, r.w.bucket.Delete(t.Context(), key)); dir == "checkpoint-part/" { // and its copy
				succeed(t, r.w.bucket.Delete(t.Context(), r.objects(1, dir)[0].Key))
			}
			if err := r.v.Rollback(t.Context(), "s"); !home.IsDamage(err) {
				t.Fatalf("rollback without %s: %v", dir, err)
			}
			r.want(r.v, "bbbb")
			if info, err := volumelog.Inspect(t.Context(), r.w.bucket, r.v.id, true); err != nil || len(info.Damaged) == 0 {
				t.Fatalf("the audit misses the loss of %s: %v", dir, err)
			}
			if found, err := r.v.Verify(t.Context()); err != nil || len(found.DamagedSnapshots) != 1 || len(found.Damaged) != 0 {
				t.Fatalf("Verify without %s: %+v, %v", dir, found, err)
			}
			wantErrorIs(t, volumelog.CheckCopy(t.Context(), r.w.bucket, r.v.id, r.v.Uploaded(), volumelog.DepthHeaders), volumelog.ErrBadCopy)
			succeed(t, r.v.DeleteSnapshot(t.Context(), "s"))
			r.settle()
			r.wantStored(1, 4, 0)
		})
	}
}

func TestSnapshotMistakes(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		r.snapshot(r.v, "s")
		for name, want := range map[string]error{"s": volumelog.ErrSnapshotExists, "": volumelog.ErrInvalid, "a@b": volumelog.ErrInvalid, strings.Repeat("x", 1<<16): volumelog.ErrInvalid} {
			_, err := r.v.CreateSnapshot(t.Context(), name, SnapshotOptions{})
			wantErrorIs(t, err, want)
		}
		wantErrorIs(t, r.v.DeleteSnapshot(t.Context(), "typo"), volumelog.ErrNoSnapshot)
		wantErrorIs(t, r.v.Rollback(t.Context(), ""), volumelog.ErrNoSnapshot)
		_, err := r.e.OpenSnapshot(t.Context(), r.w.bucket, uuid.New(), "s")
		wantErrorIs(t, err, volumelog.ErrNoVolume)
		r.wantSnapshot(r.v, "s", "aaaa")

		w := newWorld()
		o := w.options(t)
		o.FormatLevel = volumelog.Format2
		old, err := Open(t.Context(), o)
		succeed(t, err)
		defer closeEngine(t, old)
		_, err = old.OpenSnapshot(t.Context(), r.w.bucket, r.v.id, "s")
		wantErrorIs(t, err, ErrKeyMissing)
		empty := create(t, old, w.config("a", 1))
		_, err = empty.CreateSnapshot(t.Context(), "s", SnapshotOptions{})
		wantErrorIs(t, err, ErrFormatLevel)
		succeed(t, old.RaiseFormatLevel(volumelog.Format3))
		r.snapshot(empty, "s")
		r.write(empty, "x")
		succeed(t, empty.Rollback(t.Context(), "s"))
		r.want(empty, ".")
	})
}

func TestDiffSnapshots(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		r.snapshot(r.v, "one")
		r.write(r.v, "_bb.._b")
		succeed(t, r.v.Wait(t.Context(), Object))
		list, err := r.v.tier.LookupClean(0, uint64(r.v.size.Load())/sectorBytes)
		succeed(t, err)
		for _, x := range list { // a relocation is no change
			data := make([]byte, home.PayloadOf(&x))
			_, _, err := r.v.tier.Peek(t.Context(), []extent.Extent{x}, data, nil)
			succeed(t, err)
			succeed(t, r.v.logNote(t.Context(), note{Relocate: true, relocation: &destage.Relocation{Extents: []extent.Extent{x}, Data: data}}))
		}
		r.snapshot(r.v, "two")
		succeed(t, r.v.Rollback(t.Context(), "one"))
		r.snapshot(r.v, "three")
		for _, c := range [][3]string{
			{"", "two", "0+3 false,6+1 false,"},
			{"one", "two", "1+2 false,3+1 true,6+1 false,"},
			{"two", "three", "1+3 false,6+1 true,"},
			{"one", "three", ""},
		} {
			got := ""
			succeed(t, r.v.DiffSnapshots(t.Context(), c[0], c[1], func(c volumelog.Change) error {
				got += fmt.Sprintf("%d+%d %v,", c.Offset/letterBytes, c.Length/letterBytes, c.Zero)
				return nil
			}))
			if got != c[2] {
				t.Errorf("from %q to %q: got %s, want %s", c[0], c[1], got, c[2])
			}
		}
		wantErrorIs(t, r.v.DiffSnapshots(t.Context(), "one", "two", func(volumelog.Change) error { return errPower }), errPower)
	})
}

func TestCopyCatchesUpWithSnapshot(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		succeed(t, r.v.Wait(t.Context(), Object))
		copied := objectstore.NewMem()
		_, err := volumelog.CatchUp(t.Context(), r.w.bucket, copied, r.v.id, volumelog.Position{})
		succeed(t, err)
		r.snapshot(r.v, "s")
		succeed(t, r.v.Wait(t.Context(), Object))
		_, err = volumelog.CatchUp(t.Context(), r.w.bucket, copied, r.v.id, r.v.Uploaded().Position)
		succeed(t, err)
		succeed(t, volumelog.CheckCopy(t.Context(), copied, r.v.id, r.v.Uploaded(), volumelog.DepthPayloads))
	})
}

func TestSnapshotsSurviveLossOfHomeMap(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		clone := r.clone(r.v, 2)
		r.write(clone, "b")
		r.snapshot(clone, "stored")
		r.settle()
		r.w.setFault(bucketOutage)
		r.write(clone, "_c")
		r.snapshot(clone, "journaled")
		succeed(t, r.w.store.Drop(clone.id))
		r.crash(nil)
		clone = r.open(2)
		r.wantSnapshot(clone, "stored", "baaa")
		r.wantSnapshot(clone, "journaled", "bcaa")
	})
}

func dropInheritedFrames(v *Volume) {
	origin, _ := v.home.At().Snapshots.Origin()
	v.e.tier.Memory.DropVolume(origin.Snapshot)
}
