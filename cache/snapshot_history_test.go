package cache

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// historyRig is a familyRig whose wall clock can be stepped.
type historyRig struct {
	*familyRig
	skew atomic.Int64
}

// withHistory runs test on a volume that holds "aaaa" and has just begun to keep history.
func withHistory(t *testing.T, keep time.Duration, test func(t *testing.T, r *historyRig)) {
	synctest.Test(t, func(t *testing.T) {
		r, w := new(historyRig), newWorld()
		w.clock = r.now
		r.familyRig = newFamilySite(t, w)
		r.v = create(t, r.e, r.config(1))
		r.write(r.v, "aaaa")
		succeed(t, r.v.SetHistory(t.Context(), keep))
		test(t, r)
	})
}

func (r *historyRig) now() time.Time { return time.Now().Round(0).Add(time.Duration(r.skew.Load())) }

// change writes content in the middle of a pause, and returns a time soon after the write.
func (r *historyRig) change(content string, pause time.Duration) time.Time {
	time.Sleep(pause / 2)
	r.write(r.v, content)
	at := r.now().Add(time.Second)
	time.Sleep(pause / 2)
	return at
}

func (r *familyRig) wantPast(at time.Time, content string) volumelog.PastState {
	r.t.Helper()
	past, err := r.v.FindPast(r.t.Context(), at)
	succeed(r.t, err)
	_, err = r.v.SnapshotPast(r.t.Context(), "past", past, "")
	succeed(r.t, err)
	r.wantSnapshot(r.v, "past", content)
	succeed(r.t, r.v.DeleteSnapshot(r.t.Context(), "past"))
	if past.Time.After(at) {
		r.t.Fatalf("the state for %s is of %s", at, past.Time)
	}
	return past
}

func (r *familyRig) wantNoPast(at time.Time, why string) {
	r.t.Helper()
	_, err := r.v.FindPast(r.t.Context(), at)
	if wantErrorIs(r.t, err, volumelog.ErrNoHistory); !strings.Contains(err.Error(), why) {
		r.t.Fatalf("got %q, want %q", err, why)
	}
}

func (r *familyRig) collect() {
	r.t.Helper()
	_, err := r.v.Collect(r.t.Context(), CollectOptions{})
	succeed(r.t, err)
}

func TestHistorySurvivesCollectionAndTheSite(t *testing.T) {
	withHistory(t, 24*time.Hour, func(t *testing.T, r *historyRig) {
		before := r.now().Add(-time.Second)
		first, second := r.change("b_._", time.Minute), r.change("_c__", 3*time.Hour)
		succeed(t, r.v.Resize(t.Context(), 8<<20))
		third := r.change("dddd", time.Minute)
		r.collect()
		if u := r.v.BucketUsage(); u.HistoryBytes < 6*letterBytes || len(r.v.Snapshots()) > 0 || r.v.SnapshotSummary().Count > 0 {
			t.Fatalf("usage %+v, snapshots %v", u, r.v.Snapshots())
		}
		wantErrorIs(t, r.v.DeleteSnapshot(t.Context(), r.v.snapshotTable().Anchors()[0].Name), volumelog.ErrNoSnapshot)

		copied := newWorld()
		done, err := (&volumelog.Mirror{From: r.w.bucket, To: copied.bucket}).Run(t.Context())
		if err != nil || done[0].Err != nil {
			t.Fatal(err, done)
		}
		site := newFamilySite(t, copied)
		site.v = site.restore(1)
		site.collect()
		site.wantPast(first, "ba.a")
		if old, grown := site.wantPast(second, "bc.a"), site.wantPast(third, "dddd"); old.SizeBytes != 4<<20 || grown.SizeBytes != 8<<20 {
			t.Errorf("sizes %d and %d", old.SizeBytes, grown.SizeBytes)
		}
		site.wantNoPast(before, "begins at")
		site.wantNoPast(r.now().Add(time.Hour), "future")
	})
}

func TestHistoryExpires(t *testing.T) {
	testtier.SlowUnderRace(t)
	withHistory(t, time.Hour, func(t *testing.T, r *historyRig) {
		first, second := r.change("bbbb", 10*time.Minute), r.change("cccc", 10*time.Minute)
		time.Sleep(time.Until(first.Add(time.Hour - 2*time.Second)))
		r.collect()
		r.wantPast(first, "bbbb")
		r.wantPast(second, "cccc")
		time.Sleep(26 * time.Hour)
		r.wantNoPast(first, "begins at")
		r.wantStored(1, 4, 1)

		requests := r.v.BucketUsage().Requests.Put
		if time.Sleep(72 * time.Hour); r.v.BucketUsage().Requests.Put != requests {
			t.Error("an idle volume keeps uploading")
		}
		r.change("dddd", time.Minute)
		r.wantPast(r.now().Add(-time.Hour), "cccc")
		succeed(t, r.v.SetHistory(t.Context(), 0))
		r.wantNoPast(second, "off")
		r.settle()
		r.wantStored(1, 4, 0)
	})
}

func TestHistoryUnderWrongClocks(t *testing.T) {
	const years = 10 * 365 * 24 * time.Hour
	for name, step := range map[string]time.Duration{"ahead": years, "back": -years} {
		t.Run(name, func(t *testing.T) {
			withHistory(t, time.Hour, func(t *testing.T, r *historyRig) {
				before := r.change("b___", 4*time.Second)
				r.skew.Store(int64(step))
				r.change("c___", 5*time.Minute)
				during := r.change("d___", 5*time.Minute)
				r.change("e___", 5*time.Minute)
				r.collect()
				r.wantPast(before, "baaa")
				r.skew.Store(0)
				after := r.change("f___", 5*time.Minute)
				r.change("g___", 5*time.Minute)
				r.collect()
				r.wantPast(before, "baaa")
				r.wantPast(during, "daaa")
				r.wantPast(after, "faaa")
				if !r.v.History().ClockStepped {
					t.Error("the step is not reported")
				}
				time.Sleep(2 * time.Hour)
				if n := len(r.v.snapshotTable().Anchors()); n != 1 {
					t.Errorf("%d anchors outlive the window", n)
				}
			})
		})
	}
	t.Run("back after an idle owner's crash", func(t *testing.T) {
		withHistory(t, 24*time.Hour, func(t *testing.T, r *historyRig) {
			r.change("b___", 10*time.Hour)
			idle := r.now()
			next := r.w.crash(rand.New(rand.NewPCG(1, 1)))
			_ = r.e.Close(t.Context())
			next.clock = r.now
			r.skew.Store(int64(-years))
			r.familyRig = newFamilySite(t, next)
			r.v = r.open(1)
			r.change("c___", 4*time.Hour)
			r.skew.Store(0)
			r.wantPast(idle, "baaa")
		})
	})
	t.Run("corrected within a gap", func(t *testing.T) {
		withHistory(t, 24*time.Hour, func(t *testing.T, r *historyRig) {
			r.skew.Store(int64(years))
			r.change("b___", time.Minute)
			lost := volumelog.LogKey(r.v.id, r.v.home.At().Position)
			r.skew.Store(0)
			at := r.change("c___", time.Minute)
			r.change("d___", time.Minute)
			succeed(t, r.w.bucket.Delete(t.Context(), lost))
			r.wantNoPast(at, "gap")
		})
	})
	t.Run("a time that occurs twice", func(t *testing.T) {
		withHistory(t, 24*time.Hour, func(t *testing.T, r *historyRig) {
			first, second := r.change("b___", 20*time.Minute), r.change("c___", 20*time.Minute)
			r.change("d___", 10*time.Minute)
			r.skew.Store(int64(-45 * time.Minute))
			r.change("e___", 10*time.Minute)
			r.change("f___", 20*time.Minute)
			later := r.change("g___", 2*time.Hour)
			r.wantPast(first, "baaa")
			r.wantPast(second, "caaa")
			r.wantPast(later, "gaaa")
		})
	})
}

func TestDowntimeDoesNotExpireHistory(t *testing.T) {
	withHistory(t, time.Hour, func(t *testing.T, r *historyRig) {
		at := r.change("bbbb", 10*time.Minute)
		r.change("cccc", 10*time.Minute)
		next := r.w.crash(rand.New(rand.NewPCG(1, 1)))
		_ = r.e.Close(t.Context())
		time.Sleep(48 * time.Hour)
		r.familyRig = newFamilySite(t, next)
		r.v = r.open(1)
		r.change("dddd", 20*time.Minute)
		r.collect()
		r.wantPast(at, "bbbb")
		r.wantPast(at.Add(24*time.Hour), "cccc")
		time.Sleep(time.Hour)
		r.wantNoPast(at, "begins at")
	})
}

func TestRollbackToThePastCanBeUndone(t *testing.T) {
	withHistory(t, 24*time.Hour, func(t *testing.T, r *historyRig) {
		good, bad := r.change("bb__", time.Minute), r.change("xxxx", time.Minute)
		past, err := r.v.FindPast(t.Context(), good)
		succeed(t, err)
		_, err = r.v.SnapshotPast(t.Context(), "s", past, "")
		succeed(t, err)
		succeed(t, r.v.Rollback(t.Context(), "s"))
		rolledBack := r.now()
		succeed(t, r.v.DeleteSnapshot(t.Context(), "s"))
		later := r.change("___c", time.Minute)
		r.change("yyyy", time.Minute)
		r.collect()
		r.wantPast(bad, "xxxx")
		r.wantPast(rolledBack, "bbaa")
		r.wantPast(later, "bbac")
	})
}

// The snapshot needs sectors of an object that an older snapshot has outlived.
func TestThinningKeepsPastSnapshots(t *testing.T) {
	withHistory(t, time.Hour, func(t *testing.T, r *historyRig) {
		r.change("bbbb", time.Minute)
		at := r.change("__cc", time.Minute)
		r.change("_c__", time.Minute)
		r.snapshot(r.v, "later")
		past, err := r.v.FindPast(t.Context(), at)
		succeed(t, err)
		r.change("dd__", time.Minute)
		_, err = r.v.SnapshotPast(t.Context(), "kept", past, "")
		succeed(t, err)
		r.collect()
		r.wantPast(at, "bbcc")
		succeed(t, r.v.SetHistory(t.Context(), 0))
		r.collect()
		r.collect()
		r.wantSnapshot(r.v, "kept", "bbcc")
	})
}

func TestDamagedHistoryDoesNotStopUploads(t *testing.T) {
	withHistory(t, 24*time.Hour, func(t *testing.T, r *historyRig) {
		first := r.change("b___", time.Minute)
		lost := volumelog.LogKey(r.v.id, r.v.home.At().Position)
		r.change("c___", time.Minute)
		inGap := r.change("d___", time.Minute)
		past, err := r.v.FindPast(t.Context(), inGap)
		succeed(t, err)
		time.Sleep(time.Hour)
		r.collect()
		succeed(t, r.w.bucket.Delete(t.Context(), lost))

		_, err = r.v.SnapshotPast(t.Context(), "s", past, "")
		wantErrorIs(t, err, volumelog.ErrNoHistory)
		r.wantNoPast(inGap, "gap")
		r.wantPast(first.Add(-10*time.Second), "aaaa")
		r.wantPast(r.change("e___", time.Minute), "eaaa")
		if all := r.v.Snapshots(); len(all) > 0 {
			t.Errorf("left: %v", all)
		}
	})
}

func TestHistoryCostsAreBounded(t *testing.T) {
	testtier.SlowUnderRace(t)
	withHistory(t, MaxHistory, func(t *testing.T, r *historyRig) {
		const writes = 3 * anchorObjects
		defer r.v.HoldCollection()()
		var at time.Time
		for i := range writes {
			r.write(r.v, []string{"b", "_c"}[i%2])
			if time.Sleep(time.Second); i == writes-100 {
				at = r.now()
			}
		}
		gets := func(f func()) int64 {
			before := r.v.BucketUsage().Requests.Get
			f()
			return r.v.BucketUsage().Requests.Get - before
		}
		if n := gets(func() { r.wantPast(at, "bcaa") }); n > 2*anchorObjects+50 {
			t.Errorf("a restore takes %d GETs", n)
		}
		var log volumelog.HistoryLog
		var written int64
		n := gets(func() { log, _ = r.v.HistoryLog(t.Context()) })
		for _, w := range log.Writes {
			written += w.Bytes
		}
		if n > 256 || !log.Sampled || log.Objects < writes || written != writes*letterBytes {
			t.Errorf("%d GETs find %d bytes in %d objects", n, written, log.Objects)
		}
	})
}

func TestLeastUsefulAnchor(t *testing.T) {
	anchors := []volumelog.Snapshot{{LSN: 1}, {LSN: 100}, {LSN: 200}, {LSN: 201, AfterRollback: true}, {LSN: 202}, {LSN: 250}}
	if got := leastUseful(anchors); got != 4 {
		t.Errorf("anchor %d would go", got)
	}
}

func TestHistoryNeedsFormatLevel4(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		e := w.open(t)
		defer e.Close(context.Background())
		v := create(t, e, w.config("v", 1))
		succeed(t, e.RaiseFormatLevel(volumelog.Format3))
		wantErrorIs(t, v.SetHistory(t.Context(), time.Hour), volumelog.ErrInvalid)
		succeed(t, v.SetHistory(t.Context(), 0))
	})
}

// useCloneAt does what a gateway does for a clone at a past time, and makes one write and one read.
func useCloneAt(t testing.TB, parent *Volume, at time.Time) {
	ctx, e := t.Context(), parent.e
	check := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	past, err := parent.FindPast(ctx, at)
	check(err)
	s, err := parent.SnapshotPast(ctx, "s", past, "")
	check(err)
	v, err := parent.Clone(ctx, s.Name, VolumeConfig{ID: uuid.New(), Name: "clone"})
	check(err)
	check(parent.DeleteSnapshot(ctx, s.Name))
	_, err = e.Detach(ctx, v.id)
	check(err)
	v, err = e.Volume(ctx, v.Status().Config)
	check(err)
	writeBytes(t, v, 4096, make([]byte, 4096))
	readAndRelease(t, v, 0, 8192)
}

func TestCloneAtTimeRoundTrips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFamilySite(t, newWorld())
		config := r.config(1)
		config.Bucket = wanBucket{config.Bucket}
		r.v = create(t, r.e, config)
		defer r.v.HoldCollection()()
		r.write(r.v, "aaaa")
		succeed(t, r.v.SetHistory(t.Context(), 24*time.Hour))
		for range anchorObjects - 2 {
			putObject(t, r.v, 0, 1)
		}
		at := time.Now()
		useCloneAt(t, r.v, at)
		if trips := time.Since(at) / roundTrip; trips > 22 {
			t.Errorf("%d round trips in sequence", trips)
		}
	})
}

// BenchmarkCloneAtTime clones the state that is furthest from its anchor, with the bucket 30 ms away,
// and makes one write and one read. The volume has a million extents.
func BenchmarkCloneAtTime(b *testing.B) {
	for name, records := range map[string]int{"trickle": 1, "random-writes": anchorRecords / anchorObjects} {
		b.Run(name, func(b *testing.B) {
			ctx, data, rng := b.Context(), randomData(1, 4096), rand.New(rand.NewPCG(1, 1))
			bucket, m := scatteredVolume(b, 1<<20)
			e := benchVolume(b, Local, 1<<20, objectstore.NewMem(), forClones).e
			parent, _, err := e.Restore(ctx, VolumeConfig{ID: m.Volume, Policy: Policy{Ack: Memory, Flush: Local}, Bucket: wanBucket{bucket}})
			benchOK(b, err)
			benchOK(b, parent.SetHistory(ctx, 24*time.Hour))
			for range anchorObjects - 2 {
				for range records - 1 {
					writeBytes(b, parent, rng.Int64N(1<<28)*4096, data[:m.BlockSize])
				}
				writeBytes(b, parent, 0, data)
				benchOK(b, parent.Wait(ctx, Object))
			}
			at := time.Now()
			for b.Loop() {
				useCloneAt(b, parent, at)
			}
		})
	}
}

// A replay notices neither fault: the anchor's data is missing, or a payload after it is corrupt.
func TestKnownGapIsRefusedAndCopied(t *testing.T) {
	for _, inAnchor := range []bool{true, false} {
		withHistory(t, 24*time.Hour, func(t *testing.T, r *historyRig) {
			ctx := t.Context()
			inside := r.change("b___", time.Minute)
			lost := r.v.Uploaded().Position
			if lost.Seq--; inAnchor {
				lost.Seq = 1
			}
			r.change("cccc", time.Minute)
			later := r.change("d___", 4*time.Hour)
			r.collect()
			key := volumelog.LogKey(r.v.id, lost)
			body, err := r.w.bucket.Get(ctx, key, 1<<30)
			succeed(t, errors.Join(err, r.w.bucket.Delete(ctx, key)))
			if bad := slices.Clone(body); !inAnchor {
				bad[len(bad)-1] ^= 1
				succeed(t, r.w.bucket.PutIfAbsent(ctx, key, bad))
			}
			_, err = r.v.Verify(ctx)
			succeed(t, err)
			r.wantNoPast(inside, "gap")

			copied := newWorld()
			if done, err := (&volumelog.Mirror{From: r.w.bucket, To: copied.bucket}).Run(ctx); err != nil || done[0].Err != nil {
				t.Fatal(err, done)
			}
			site := newFamilySite(t, copied)
			site.v = site.restore(1)
			site.wantNoPast(inside, "gap")
			site.wantPast(later, "dccc")

			succeed(t, errors.Join(r.w.bucket.Delete(ctx, key), r.w.bucket.PutIfAbsent(ctx, key, body)))
			_, err = r.v.Verify(ctx)
			succeed(t, err)
			r.wantPast(inside, "baaa")
		})
	}
}
