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

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/reserve"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// quotaRig is a volume of 2 MiB in a bucket with a quota and a reserve. It needs fake time.
type quotaRig struct {
	*tierRig
	limit    atomic.Int64
	uploaded []byte // the image when the store became full
}

func withQuota(t *testing.T, tune func(*Options), test func(*testing.T, *quotaRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &quotaRig{tierRig: &tierRig{t: t, w: newWorld(), rng: rand.New(rand.NewPCG(1, 1)), image: make([]byte, 2<<20)}}
		r.noise = rand.NewChaCha8([32]byte{})
		r.tune = func(o *Options) {
			tune(o)
			o.JournalBytes, o.MasterKeys = 16<<20, volumelog.NewKeyRing(volumelog.MasterKey{1})
		}
		r.limit.Store(-1)
		r.start()
		t.Cleanup(func() { succeed(t, r.e.Close(context.Background())) })
		r.v = create(t, r.e, r.config(1, 2<<20))
		r.fill(0)
		test(t, r)
	})
}

func (r *quotaRig) start() {
	r.open()
	r.bucket.Bucket = reserve.Keep(faulty.WithQuota(r.bucket.Bucket, r.limit.Load))
}

// crash cuts the power, and starts again.
func (r *quotaRig) crash() {
	next := r.w.crash(r.rng)
	_ = r.e.Close(r.t.Context()) // fails after a crash
	r.w = next
	r.start()
	var err error
	r.v, err = r.e.Volume(r.t.Context(), r.config(1, int64(len(r.image))))
	succeed(r.t, err)
	time.Sleep(time.Second)
}

func (r *quotaRig) used() int64 {
	n, err := faulty.Used(r.t.Context(), r.w.bucket)
	succeed(r.t, err)
	return n
}

// exhaust leaves the store room for small objects only, and writes more than the reserve holds. One
// small object may land behind the refused ones.
func (r *quotaRig) exhaust() {
	r.t.Helper()
	r.uploaded = slices.Clone(r.image)
	r.limit.Store(r.used() + 10<<10)
	r.write(0, 256<<10)
	r.write(1<<20, 512)
	r.v.destage.Urge(uint64(r.v.acked.get().LSN))
	r.write(256<<10, 1280<<10)
	time.Sleep(2 * time.Second)
	if !r.v.destage.Shortage.BucketFull() {
		r.t.Fatal("the store is not full")
	}
}

func (r *quotaRig) snapshot(name string) {
	_, err := r.v.CreateSnapshot(r.t.Context(), name, SnapshotOptions{})
	succeed(r.t, err)
}

// wantResumed checks that uploads go on without more room, and that the reserve is back.
func (r *quotaRig) wantResumed(within time.Duration) *tierRig {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), within)
	defer cancel()
	if err := r.v.Wait(ctx, Object); err != nil {
		r.t.Fatalf("uploads have not resumed: %v: %+v", err, r.v.BucketUsage())
	}
	r.write(0, 512)
	succeed(r.t, r.v.Wait(ctx, Object))
	synctest.Wait() // or collection changes the bucket between the two listings
	if n := r.used() - r.stored(); n != reserve.MinBytes {
		r.t.Errorf("the reserve has %d bytes", n)
	}
	r.chill()
	r.read(0, int64(len(r.image)))
	r.limit.Store(-1)
	return r.restored()
}

// The ways in which a full store can hold space that the volume does not need.
var garbageKinds = map[string]func(*quotaRig){
	"overwritten": func(r *quotaRig) {
		r.fill(0)
		r.exhaust()
	},
	"partly overwritten": func(r *quotaRig) {
		r.churn(2)
		r.exhaust()
	},
	"snapshot": func(r *quotaRig) {
		r.snapshot("old")
		r.fill(0)
		r.snapshot("kept")
		succeed(r.t, r.v.Wait(r.t.Context(), Object))
		r.exhaust()
		succeed(r.t, r.v.DeleteSnapshot(r.t.Context(), "old"))
	},
	"snapshot of a settled volume": func(r *quotaRig) { // its collector has nothing scheduled
		r.snapshot("old")
		r.fill(0)
		time.Sleep(2 * time.Hour)
		r.exhaust()
		succeed(r.t, r.v.DeleteSnapshot(r.t.Context(), "old"))
	},
	"history": func(r *quotaRig) {
		succeed(r.t, r.e.RaiseFormatLevel(formatLevel4))
		succeed(r.t, r.v.SetHistory(r.t.Context(), 24*time.Hour))
		r.fill(0)
		r.exhaust()
		succeed(r.t, r.v.SetHistory(r.t.Context(), 0))
	},
	"discard": func(r *quotaRig) {
		r.exhaust()
		r.snapshot("late")
		succeed(r.t, r.v.DeleteSnapshot(r.t.Context(), "late"))
		clear(r.image[64<<10:])
		succeed(r.t, r.v.Deallocate(r.t.Context(), []Range{{64 << 10, 2<<20 - 64<<10}}, false))
		r.write(1<<20, 512<<10)
	},
	"purged clone": func(r *quotaRig) {
		r.snapshot("old")
		clone, err := r.v.Clone(r.t.Context(), "old", r.config(2, 2<<20))
		succeed(r.t, err)
		succeed(r.t, r.v.DeleteSnapshot(r.t.Context(), "old"))
		r.fill(0)
		r.exhaust()
		succeed(r.t, r.e.Forget(r.t.Context(), clone.id, r.bucket, true))
		r.v.Sweep()
	},
}

func TestFullStoreIsFreed(t *testing.T) {
	testtier.SlowUnderRace(t)
	for name, prepare := range garbageKinds {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/restart=%v", name, restart), func(t *testing.T) {
				withQuota(t, func(o *Options) { collecting(o); o.Collection.Manual = true }, func(t *testing.T, r *quotaRig) {
					if prepare(r); restart {
						r.crash()
					}
					if got := r.collect(CollectOptions{Grace: NoGrace}); got.DeletedBytes < 1<<20 {
						t.Fatalf("%+v", got)
					}
					if next := r.wantResumed(time.Minute); name == "snapshot" {
						succeed(t, next.v.Rollback(t.Context(), "kept"))
						next.image = r.uploaded
						next.read(0, 2<<20)
					}
				})
			})
		}
		t.Run(name+"/automatic", func(t *testing.T) {
			withQuota(t, collecting, func(t *testing.T, r *quotaRig) {
				prepare(r)
				r.wantResumed(3 * time.Hour)
			})
		})
	}
}

// A change of holds in the backlog must not keep a rescue from the discard behind it, nor get lost.
func TestRescueStoresHolds(t *testing.T) {
	testtier.SlowUnderRace(t)
	withQuota(t, collecting, func(t *testing.T, r *quotaRig) {
		succeed(t, r.e.RaiseFormatLevel(formatLevel5))
		r.exhaust()
		succeed(t, r.v.SetHolds(t.Context(), volumelog.Holds{Protected: true}, nil))
		clear(r.image[64<<10:])
		succeed(t, r.v.Deallocate(t.Context(), []Range{{64 << 10, 2<<20 - 64<<10}}, false))
		if holds, _ := r.wantResumed(3 * time.Hour).v.Holds(); !holds.Protected {
			t.Error("the restored volume is not protected")
		}
	})
}

// Dead objects need no upload, so they go even if the store refuses every put, before an epoch is open.
func TestDeadObjectsGoOverQuota(t *testing.T) {
	withQuota(t, func(o *Options) { collecting(o); o.Collection.Manual = true }, func(t *testing.T, r *quotaRig) {
		r.fill(0)
		r.collect(CollectOptions{})
		r.exhaust()
		r.limit.Store(0)
		r.crash()
		if got := r.collect(CollectOptions{DryRun: true}); got.DeletedBytes < 2<<20 {
			t.Errorf("dry run: %+v", got)
		}
		if got := r.collect(CollectOptions{Grace: NoGrace}); got.DeletedBytes < 2<<20 {
			t.Errorf("%+v", got)
		}
	})
}

func TestRescueWithoutRoomNamesTheCause(t *testing.T) {
	withQuota(t, onDemand, func(t *testing.T, r *quotaRig) {
		garbageKinds["overwritten"](r)
		limit := r.limit.Swap(0)
		if _, err := r.v.Collect(t.Context(), CollectOptions{}); !errors.Is(err, objectstore.ErrFull) {
			t.Fatal(err)
		}
		r.limit.Store(limit)
		r.collect(CollectOptions{})
		r.wantResumed(time.Minute)
	})
}

// A volume whose data is all live costs neither epochs nor the reserve, however long it waits.
func TestNothingToRescue(t *testing.T) {
	testtier.SlowUnderRace(t)
	withQuota(t, collecting, func(t *testing.T, r *quotaRig) {
		time.Sleep(time.Hour)
		r.exhaust()
		epoch, used := r.v.Status().Epoch, r.used()
		r.collect(CollectOptions{Grace: NoGrace})
		time.Sleep(time.Hour)
		if r.v.Status().Epoch != epoch || r.used() != used {
			t.Errorf("epoch %d and %d bytes became %d and %d", epoch, used, r.v.Status().Epoch, r.used())
		}
	})
}

func TestAnotherVolumeMakesRoom(t *testing.T) {
	for _, purge := range []bool{false, true} {
		withQuota(t, onDemand, func(t *testing.T, r *quotaRig) {
			other := *r.tierRig
			other.image, other.v = make([]byte, 2<<20), create(t, r.e, r.config(2, 2<<20))
			other.fill(0)
			other.fill(0)
			r.exhaust()
			if r.limit.Store(r.used()); purge {
				succeed(t, r.e.Forget(t.Context(), other.v.id, r.bucket, true))
			} else {
				other.collect(CollectOptions{})
			}
			r.wantResumed(time.Minute)
		})
	}
}

// After a power cut at any request of a rescue, the bucket alone holds a state that the volume once
// had, and another rescue finishes the work. Without ISERGATE_LONG=1 it tries a few requests.
func TestRescueSurvivesACrashAtAnyRequest(t *testing.T) {
	testtier.SlowUnderRace(t)
	next := func(n int64) int64 { return 2*n + 3 }
	if testtier.Long.On() {
		next = func(n int64) int64 { return n + 1 }
	}
	for _, name := range []string{"partly overwritten", "snapshot", "discard"} {
		for n, crashed := int64(1), true; crashed; n = next(n) {
			withQuota(t, onDemand, func(t *testing.T, r *quotaRig) {
				garbageKinds[name](r)
				var requests atomic.Int64
				r.w.setFault(func(op string) error {
					if (op == "put" || op == "delete") && requests.Add(1) >= n {
						return errPower
					}
					return nil
				})
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				_, _ = r.v.Collect(ctx, CollectOptions{}) // fails unless n is beyond its requests
				crashed = requests.Load() >= n
				r.crash()
				r.wantPrefixInBucket()
				r.collect(CollectOptions{})
				r.wantResumed(time.Minute)
			})
		}
	}
}

// wantPrefixInBucket restores a copy of the bucket. exhaust writes in order of address, so a prefix
// is the new image up to some place and the old one from there.
func (r *quotaRig) wantPrefixInBucket() {
	r.t.Helper()
	site := &tierRig{t: r.t, w: newWorld(), tune: r.tune}
	objects, err := r.w.bucket.List(r.t.Context(), "volumes/", "", 1000)
	succeed(r.t, err)
	for _, o := range objects {
		if body, err := r.w.bucket.Get(r.t.Context(), o.Key, o.Size); !errors.Is(err, objectstore.ErrNotFound) {
			succeed(r.t, errors.Join(err, site.w.bucket.PutIfAbsent(r.t.Context(), o.Key, body)))
		}
	}
	site.open()
	defer closeEngine(r.t, site.e)
	v, _, err := site.e.Restore(r.t.Context(), site.config(1, 2<<20))
	succeed(r.t, err)
	old := false
	for off := 0; off < len(r.image); off += 128 << 10 {
		b, err := v.Read(r.t.Context(), int64(off)+512, 128<<10-512) // without the small write
		succeed(r.t, err)
		got := bytes.Join(b.Buffers(), nil)
		b.Release()
		isOld, isNew := bytes.HasPrefix(r.uploaded[off+512:], got), bytes.HasPrefix(r.image[off+512:], got)
		if off == 1<<20 && !isOld && !isNew && !old { // only the discard's case writes here again
			isNew = !slices.ContainsFunc(got, func(b byte) bool { return b != 0 })
			off += 384 << 10
		}
		if old = old || !isNew; old && !isOld {
			r.t.Fatalf("the bucket holds no prefix of the writes: see offset %d", off)
		}
	}
}

// A site that has lost the volume must not take a deleted snapshot away from the new owner.
func TestFormerOwnerCannotRescue(t *testing.T) {
	withQuota(t, onDemand, func(t *testing.T, r *quotaRig) {
		first := slices.Clone(r.image)
		garbageKinds["snapshot"](r)
		image := r.image
		r.image = r.uploaded
		r.limit.Store(-1)
		resume, err := r.v.PauseUploads()
		succeed(t, err)
		for i := range uint64(32) { // a small object behind the refused ones would count as a loss
			succeed(t, r.w.bucket.Delete(t.Context(), r.logKey(r.v.home.At().Position.Seq+i)))
		}
		next := r.restored()
		r.image = image
		r.limit.Store(r.used())
		resume()
		if _, err := r.v.Collect(t.Context(), CollectOptions{}); !errors.Is(err, ErrFenced) {
			t.Errorf("collection at the former owner: %v", err)
		}
		succeed(t, next.v.Rollback(t.Context(), "old"))
		next.image = first
		next.read(0, 2<<20)
	})
}

func TestReserveGrowsWithTheVolume(t *testing.T) {
	var asked atomic.Int64
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 24<<20, func(o *Options) {
			o.Collection.Reserve = func(_ context.Context, _ objectstore.Bucket, bytes int64) { asked.Store(bytes) }
		})
		r.fill(0)
		if synctest.Wait(); asked.Load() <= reserve.MinBytes || asked.Load() > 2<<20 {
			t.Errorf("asked for %d bytes", asked.Load())
		}
	})
}

// A map that is saved with an epoch that the journal lacks would report lost writes after a crash.
func TestMapSavedWhileTheEpochIsRenewed(t *testing.T) {
	withQuota(t, onDemand, func(t *testing.T, r *quotaRig) {
		garbageKinds["overwritten"](r)
		v, epoch := r.v, r.v.ownership().Epoch
		var saved atomic.Bool
		r.w.setFault(func(op string) error {
			if !strings.HasPrefix(op, "write") || v.ownership().Epoch == epoch {
				return nil
			}
			if !saved.Swap(true) { // as the reclaimer may, before the fence record is written
				if err := v.home.Save(t.Context()); err != nil {
					t.Error(err)
				}
			}
			return errPower
		})
		if _, err := v.Collect(t.Context(), CollectOptions{}); err == nil || !saved.Load() {
			t.Fatalf("the power was not cut at the fence record: %v", err)
		}
		r.crash()
		if s := r.v.Status(); s.Generation != 1 {
			t.Fatalf("generation %d, %s: %s", s.Generation, s.State, s.Reason)
		}
		succeed(t, r.v.Flush(t.Context()))
		r.collect(CollectOptions{})
		r.wantResumed(time.Minute)
	})
}
