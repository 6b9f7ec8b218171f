package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestOnlyTheGatewaysDeletionsArePassedOn(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.write(v, 80)
		r.wait(v)
		vanished := volumelog.LogKey(v.ID(), volumelog.Position{Epoch: 1, Seq: 1}) // overwritten by now
		r.must(r.first.Delete(r.ctx, vanished))
		forged := &deletion{key: r.mirror.recordKey(v.ID()), Keys: []string{vanished}}
		r.must(r.first.PutIfAbsent(r.ctx, forged.key, forged.encode([]byte("another secret"))))
		r.collect(v)
		r.wait(v)
		deleted := r.onlyIn(r.second, r.first)
		r.restart()
		time.Sleep(deleteAfter - time.Minute)
		if kept := r.onlyIn(r.second, r.first); len(kept) < 10 || !slices.Equal(kept, deleted) {
			t.Errorf("%d of %d deleted objects are kept during the delay", len(kept), len(deleted))
		}
		time.Sleep(deleteAfter)
		if kept := r.onlyIn(r.second, r.first); !slices.Equal(kept, []string{vanished}) {
			t.Errorf("after the delay the mirror keeps %v", kept)
		}
		if records := r.list(r.first, "mirrors/"); !slices.Equal(records, []string{forged.key}) {
			t.Errorf("records left: %v", records)
		}
	})
}

func TestEmptiedSourceDeletesNothing(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.write(v, 20)
		time.Sleep(time.Minute) // a checkpoint may still be in flight
		r.wait(v)
		before := r.list(r.second, "")
		r.must(r.first.Delete(r.ctx, r.list(r.first, "")...))
		r.restart()
		time.Sleep(3 * deleteAfter)
		if s := r.mirror.Status(v.ID()); s.State != Failing || !slices.Equal(before, r.list(r.second, "")) {
			t.Errorf("status %+v; the mirror has %d of %d objects", s, len(r.list(r.second, "")), len(before))
		}
	})
}

func TestPurgeIsDelayed(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.write(v, 20)
		c := r.clone(v, "c")
		r.wait(v, c)
		r.unwatch()
		for _, id := range []uuid.UUID{v.ID(), c.ID()} {
			r.must(r.engine.Forget(r.ctx, id, r.set.Tap(r.from), true))
			r.restart()
			time.Sleep(deleteAfter - time.Minute)
			r.rehearse(id, cache.RestoreOptions{})
			time.Sleep(deleteAfter)
			if _, _, err := volumelog.Restore(r.ctx, r.second, id, volumelog.NewIdentity(uuid.New()), volumelog.Replay{}); !errors.Is(err, volumelog.ErrPurged) {
				t.Errorf("restore after the delay: %v", err)
			}
		}
		for _, key := range r.list(r.second, "volumes/") {
			if o, _ := r.second.Head(r.ctx, key); o.Size > volumelog.HeaderBlock {
				t.Errorf("%s remains", key)
			}
		}
		if records := r.list(r.first, "mirrors/"); len(records) > 0 {
			t.Errorf("records left: %v", records)
		}
	})
}

func TestParentIsPurgedDuringAnOutage(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.must(r.mirror.Wait(r.ctx, v.ID()))
		r.to.Down(objectstore.ErrTransient)
		r.write(v, 20)
		c := r.clone(v, "c")
		r.must(r.engine.Forget(r.ctx, v.ID(), r.set.Tap(r.from), true))
		r.restart()
		r.to.Down(nil)
		time.Sleep(deleteAfter / 2)
		if s := r.mirror.Status(c.ID()); s.State != Failing || s.LSN != 0 {
			t.Errorf("status %+v before the purge", s)
		}
		time.Sleep(deleteAfter)
		r.wait(c)
		r.rehearse(c.ID(), cache.RestoreOptions{})
	})
}

// An owner that has not opened its epoch leaves up to two fences at the end of the log.
func TestDeletedVolumeIsCompleted(t *testing.T) {
	for fences := range 3 {
		t.Run(fmt.Sprint(fences, " fences"), func(t *testing.T) {
			run(t, nil, func(r *rig) {
				r.to.Down(objectstore.ErrTransient)
				v := r.create("v")
				s := v.Status()
				d, err := volumelog.PrepareDeletion(r.ctx, r.first, v.ID(), volumelog.Owner{Nodes: []uuid.UUID{v.Uploaded().Writer.Node}, Epoch: s.Epoch, Generation: s.Generation})
				r.must(errors.Join(err, r.engine.Forget(r.ctx, v.ID(), nil, false), d.Put(r.ctx, r.set.Tap(r.from))))
				denying := faulty.Wrap(r.first)
				denying.Add(faulty.Fault{Op: objectstore.OpPut, Nth: fences + 1, Err: objectstore.ErrDenied})
				replay := volumelog.Replay{Keys: volumelog.NewKeys(v.ID(), r.keys, false)}
				_, _, err = volumelog.RestoreWith(r.ctx, denying, v.ID(), volumelog.NewIdentity(uuid.New()), replay, volumelog.RestoreOptions{Lineage: true})
				if !errors.Is(err, objectstore.ErrDenied) {
					t.Errorf("the restore was not interrupted: %v", err)
				}
				r.restart()
				r.to.Down(nil)
				time.Sleep(time.Minute)
				if job := r.mirror.tasks.orphans.Status(); job.Err != nil {
					t.Error(job.Err)
				}
				r.rehearse(v.ID(), cache.RestoreOptions{})
			})
		})
	}
}

func TestFailingSweepRetriesOneVolume(t *testing.T) {
	run(t, nil, func(r *rig) {
		const volumes, sweeps = 6, 60
		var all []*cache.Volume
		for i := range volumes {
			all = append(all, r.create(fmt.Sprint("v", i)))
		}
		r.wait(all...)
		r.unwatch()
		r.to.Add(faulty.Fault{Op: objectstore.OpDelete, Prefix: "volumes/", Err: objectstore.ErrDenied})
		for _, v := range all {
			r.purge(v)
		}
		time.Sleep(time.Hour)
		each := len(r.list(r.first, "mirrors/")) / volumes
		open, reads := make(chan struct{}), make(chan struct{}, volumes*sweeps*each)
		close(open)
		r.from.Add(faulty.Fault{Op: objectstore.OpGet, Prefix: "mirrors/", Action: faulty.Delay, Gate: open, Began: reads})
		time.Sleep(sweeps * r.mirror.sweepEvery() / 2) // the least delay of a retry
		job := r.mirror.tasks.sweep.Status()
		if n := len(reads); n == 0 || !job.Lasting || !errors.Is(job.Err, objectstore.ErrDenied) || n > (sweeps+volumes)*each {
			t.Errorf("%d records were read: %+v", n, job)
		}
		r.to.Clear()
		time.Sleep(3 * r.mirror.sweepEvery())
		if job, left := r.mirror.tasks.sweep.Status(), r.list(r.first, "mirrors/"); job.Err != nil || len(left) > 0 {
			t.Errorf("records left: %v: %+v", left, job)
		}
	})
}

func TestDeletedVolumeIsNotCopiedDuringASweep(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.wait(v)
		r.unwatch()
		sweeping := make(chan struct{}, 1)
		r.from.Add(faulty.Fault{Op: objectstore.OpGet, Prefix: "mirrors/", Action: faulty.Hang, Began: sweeping})
		r.purge(v)
		<-sweeping
		before := r.mirror.tasks.orphans.Status().Succeeded
		r.mirror.tasks.orphans.Raise()
		if time.Sleep(time.Second); !r.mirror.tasks.orphans.Status().Succeeded.Equal(before) {
			t.Error("the two jobs have overlapped")
		}
	})
}

func FuzzRecord(f *testing.F) {
	secret := []byte("secret")
	d := &deletion{key: "0000000000000001-" + uuid.Nil.String() + "-x", Keys: []string{"a"}}
	f.Add(d.key, d.encode(secret))
	f.Fuzz(func(t *testing.T, key string, body []byte) {
		parseRecordName(key)
		volumelog.ParseKey(key)
		if got, err := decodeDeletion(secret, key, body); err == nil && (key != d.key || !slices.Equal(got.Keys, d.Keys)) {
			t.Errorf("accepted %q under %q", body, key)
		}
	})
}

func TestPurgedCloneOutlivesItsPin(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		c := r.clone(v, "c")
		r.wait(v, c)
		r.unwatch()
		r.must(errors.Join(r.engine.Forget(r.ctx, c.ID(), r.set.Tap(r.from), true), v.ReleaseClones(r.ctx), v.DeleteSnapshot(r.ctx, "c")))
		r.write(v, 60)
		r.collect(v)
		r.wait(v)
		r.rehearse(c.ID(), cache.RestoreOptions{AllowLoss: true})
	})
}

func TestPurgeReachesAMirrorThatMissedARestore(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.must(r.engine.Forget(r.ctx, v.ID(), nil, false))
		restore := func() uuid.UUID {
			node := uuid.New()
			_, _, err := volumelog.Restore(r.ctx, r.first, v.ID(), volumelog.NewIdentity(node), volumelog.Replay{Keys: volumelog.NewKeys(v.ID(), r.keys, false)})
			r.must(err)
			return node
		}
		restore()
		_, err := r.mirror.pair.Sync(r.ctx, v.ID(), 0)
		r.must(err)
		_, err = volumelog.PurgeOwned(r.ctx, r.set.Tap(r.from), v.ID(), volumelog.Owner{Nodes: []uuid.UUID{restore()}})
		r.must(err)
		time.Sleep(2 * deleteAfter)
		if _, err := volumelog.Newest(r.ctx, r.second, v.ID()); !errors.Is(err, volumelog.ErrPurged) {
			t.Errorf("the mirror after the delay: %v", err)
		}
	})
}

func TestInterruptedCloneIsCancelledOnceTheMirrorAnswers(t *testing.T) {
	run(t, nil, func(r *rig) {
		released := func() int {
			pins, err := volumelog.ReleasedPins(r.ctx, r.set.Tap(r.from), []volumelog.Pin{{Clone: uuid.New(), Snapshot: volumelog.Position{Epoch: 1, Seq: 1}}})
			r.must(err)
			return len(pins)
		}
		dead := objectstore.NewMem()
		r.must(dead.Close())
		m := r.set.Add(Config{Name: "dead", From: r.from, To: dead})
		if released() != 0 {
			t.Error("a clone was cancelled that an unreachable mirror may have")
		}
		if r.set.Remove(m); released() != 1 {
			t.Error("a clone that exists nowhere keeps its pin")
		}
	})
}

// rollBack gives a bucket the contents of an earlier copy.
func (r *rig) rollBack(b, earlier objectstore.Bucket) {
	r.must(b.Delete(r.ctx, r.list(b, "")...))
	for _, key := range r.list(earlier, "") {
		r.must(b.PutIfAbsent(r.ctx, key, r.get(earlier, key)))
	}
}

func TestPurgeSparesACopyThatIsNotThePurgedLog(t *testing.T) {
	for _, newer := range []bool{false, true} { // otherwise the same node has restored it in both buckets
		run(t, nil, func(r *rig) {
			v, node := r.create("v"), uuid.New()
			backup := r.copyOf(r.first)
			r.write(v, 4)
			r.must(errors.Join(r.mirror.Wait(r.ctx, v.ID()), r.engine.Forget(r.ctx, v.ID(), nil, false)))
			time.Sleep(2 * pollEvery)
			restore := func(b objectstore.Bucket) {
				_, _, err := volumelog.Restore(r.ctx, b, v.ID(), volumelog.NewIdentity(node), volumelog.Replay{Keys: volumelog.NewKeys(v.ID(), r.keys, false)})
				r.must(err)
			}
			if newer {
				r.rollBack(r.first, backup)
			} else {
				restore(r.second)
			}
			restore(r.first)
			_, err := volumelog.PurgeOwned(r.ctx, r.set.Tap(r.from), v.ID(), volumelog.Owner{Nodes: []uuid.UUID{node}})
			r.must(err)
			for range 2 {
				time.Sleep(2 * deleteAfter)
				r.rehearse(v.ID(), cache.RestoreOptions{})
				r.wantWithheld(1)
				r.restart()
			}
		})
	}
}

func TestPurgeSparesAVolumeThatTheSiteListsInTheMirror(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.wait(v)
		r.set.Remove(r.mirror)
		r.set.opt.LivesIn = func(_ uuid.UUID, url string) bool { return url == r.to.URL() }
		r.start()
		r.purge(v)
		time.Sleep(2 * deleteAfter)
		r.rehearse(v.ID(), cache.RestoreOptions{})
	})
}

func TestOnlyTheActiveSiteDeletes(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.wait(v)
		r.purge(v)
		r.duty.Store(int32(CopyOnly))
		time.Sleep(2 * deleteAfter)
		r.duty.Store(int32(Inactive))
		r.restart()
		before := requests(r.to)
		other := r.create("other")
		if time.Sleep(2 * deleteAfter); requests(r.to) != before {
			t.Errorf("an inactive site has made %d requests", requests(r.to)-before)
		}
		r.unwatch()
		r.duty.Store(int32(Full))
		r.wait(other)
		time.Sleep(deleteAfter)
		if _, err := volumelog.Newest(r.ctx, r.second, v.ID()); !errors.Is(err, volumelog.ErrPurged) {
			t.Errorf("once the site is active: %v", err)
		}
	})
}

func TestPurgeIgnoresHoldsOnlyInAPrefix(t *testing.T) {
	for withheld := range 2 {
		run(t, func(o *cache.Options) { o.FormatLevel = 5 }, func(r *rig) {
			v := r.create("v")
			protect := func(on bool) {
				r.must(v.SetHolds(r.ctx, volumelog.Holds{Protected: on}, nil))
				r.write(v, 1)
			}
			protect(true)
			r.must(r.mirror.Wait(r.ctx, v.ID()))
			release := r.mirror.Hold(r.ctx, v.ID())
			protect(false)
			r.purge(v)
			if release(); withheld == 1 { // without its fences, the source proves nothing
				r.must(r.first.Delete(r.ctx, r.list(r.first, dirOf(v, "log/"))...))
			}
			time.Sleep(2 * deleteAfter)
			r.wantWithheld(withheld)
			if _, err := volumelog.Newest(r.ctx, r.second, v.ID()); errors.Is(err, volumelog.ErrPurged) == (withheld == 1) {
				t.Errorf("%d withheld: the mirror after the delay: %v", withheld, err)
			}
		})
	}
}

// jobCounter counts the listings of a whole volume, and notes the jobs of listings and puts.
type jobCounter struct {
	objectstore.Bucket
	volume string
	passes *atomic.Int64
	jobs   *sync.Map
}

func (b jobCounter) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	if b.jobs.Store(meter.JobOf(ctx), prefix); prefix == b.volume && after == "" {
		b.passes.Add(1)
	}
	return b.Bucket.List(ctx, prefix, after, limit)
}

func (b jobCounter) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	b.jobs.Store(meter.JobOf(ctx), key)
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

func TestDeletionsOfAVolumeInUseShareAPass(t *testing.T) {
	const delay, spacing, hours = 32 * time.Hour, 4 * time.Hour, 8
	run(t, nil, func(r *rig) {
		r.set.Remove(r.mirror)
		v, passes, jobs := r.create("v"), new(atomic.Int64), new(sync.Map)
		r.mirror = r.set.Add(Config{Name: "second", From: jobCounter{r.from, "", new(atomic.Int64), jobs},
			To: jobCounter{r.to, dirOf(v, ""), passes, jobs}, DeleteAfter: delay, Secret: []byte("secret")})
		for range hours {
			r.write(v, 20)
			r.must(r.mirror.Wait(r.ctx, v.ID()))
			r.collect(v)
			time.Sleep(time.Hour)
		}
		passes.Store(0)
		time.Sleep(delay + spacing)
		if n, kept := passes.Load(), r.onlyIn(r.second, r.first); n == 0 || n > int64(hours*time.Hour/spacing)+1 || len(kept) > 0 {
			t.Errorf("%d passes for the deletions of %d hours have left %v", n, hours, kept)
		}
		r.rehearse(v.ID(), cache.RestoreOptions{})
		for job, key := range jobs.Range {
			if job != meter.Mirror {
				t.Errorf("a request for %s counts as %s", key, job)
			}
		}
		r.set.Scrub(r.from.URL(), v.ID(), func(volumelog.Position) bool { return true })
		time.Sleep(time.Minute)
		if _, found := jobs.Load(meter.Scrub); !found {
			t.Error("no request counts as the scrub's")
		}
	})
}
