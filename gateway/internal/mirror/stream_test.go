package mirror

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestUploadsAreRepeatedFromMemory(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.wait(v)
		downloaded, lists := r.mirror.Downloaded.Load(), r.to.Calls(objectstore.OpList)
		r.write(v, 40)
		_, err := v.CreateSnapshot(r.ctx, "s", cache.SnapshotOptions{})
		r.must(err)
		r.write(v, 40)
		r.collect(v)
		r.keys.Set(volumelog.MasterKey{2}, volumelog.MasterKey{1})
		r.must(v.RewrapKey(r.ctx))
		time.Sleep(probeEvery / 2)                                                                                         // a wait would list the mirror
		if d, l := r.mirror.Downloaded.Load()-downloaded, r.to.Calls(objectstore.OpList)-lists; d >= blockBytes || l > 0 { // a manifest that is put twice is read back
			t.Errorf("the mirror downloaded %d bytes and was listed %d times", d, l)
		}
		if s := r.mirror.Status(v.ID()); s.State != Current || s.Lag != 0 {
			t.Errorf("status %+v", s)
		}
		r.keys.Set(volumelog.MasterKey{2})
		if got := r.rehearse(v.ID(), cache.RestoreOptions{}).Snapshots(); len(got) != 1 {
			t.Errorf("restored snapshots: %v", got)
		}
	})
}

func TestMirrorIsAddedUnderLoad(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.wait(v)
		done := make(chan struct{})
		go func() {
			defer close(done)
			for range 5 {
				time.Sleep(70 * time.Millisecond)
				r.restart()
			}
		}()
		r.write(v, 120)
		<-done
		r.wait(v)
		r.rehearse(v.ID(), cache.RestoreOptions{})
	})
}

func TestOutageAcrossCollection(t *testing.T) {
	for _, restart := range []bool{false, true} {
		run(t, nil, func(r *rig) {
			v := r.create("v")
			r.wait(v)
			before := r.mirror.Status(v.ID()).LSN
			r.to.Add(faulty.Fault{Action: faulty.Hang, Op: objectstore.OpPut, Times: 1})
			r.to.Down(objectstore.ErrTransient)
			began := time.Now()
			r.write(v, 60)
			if took := time.Since(began); took > time.Second {
				t.Errorf("the writes took %s", took)
			}
			r.collect(v)
			r.must(v.EndEpoch(r.ctx))
			r.write(v, 4)
			time.Sleep(2 * deleteAfter)
			if s := r.mirror.Status(v.ID()); s.State != Failing || s.Lag < deleteAfter || s.LSN > before {
				t.Errorf("status %+v during the outage", s)
			}
			if restart {
				r.restart()
			}
			r.to.Clear()
			r.to.Down(nil)
			time.Sleep(time.Minute)
			if s := r.mirror.Status(v.ID()); s.State != Current || s.LSN != v.Uploaded().LSN {
				t.Errorf("status %+v after the outage", s)
			}
			r.rehearse(v.ID(), cache.RestoreOptions{})
			time.Sleep(2 * deleteAfter)
			if extra := r.onlyIn(r.second, r.first); len(extra) > 0 {
				t.Errorf("garbage stays in the mirror: %v", extra)
			}
		})
	}
}

func TestLostRepliesOfBothBuckets(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.wait(v)
		r.from.Add(faulty.Fault{Op: objectstore.OpPut, Action: faulty.WinThenFail, Nth: 3, Times: 12})
		r.to.Add(faulty.Fault{Op: objectstore.OpPut, Action: faulty.WinThenFail, Nth: 8, Times: 6})
		r.write(v, 40)
		r.collect(v)
		r.wait(v)
		if missing := r.onlyIn(r.first, r.second); len(missing) > 0 {
			t.Errorf("the mirror lacks %v", missing)
		}
	})
}

func TestClonesKeepTheirPins(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.write(v, 20)
		c := r.clone(v, "c")
		r.wait(c, v)
		r.to.Add(faulty.Fault{Op: objectstore.OpPut, Prefix: "volumes/" + c.ID().String()})
		r.must(c.Flatten(r.ctx, func(int64, int64) {}))
		r.must(v.ReleaseClones(r.ctx))
		r.write(v, 2)
		time.Sleep(time.Minute)
		if s := r.mirror.Status(v.ID()); s.Lag == 0 {
			t.Errorf("the parent did not wait for its clone: %+v", s)
		}
		r.to.Clear()
		r.wait(c, v)
		r.rehearse(c.ID(), cache.RestoreOptions{})
	})
}

func TestDivergedMirrorIsLeftAlone(t *testing.T) {
	for _, idle := range []bool{false, true} {
		run(t, nil, func(r *rig) {
			v := r.create("v")
			r.write(v, 60)
			r.collect(v) // these deletions are due later
			r.wait(v)
			r.unwatch()
			promoted := r.restore(r.second, v.ID(), cache.RestoreOptions{})
			r.must(promoted.Wait(r.ctx, cache.Object))
			before, content := r.list(r.second, "volumes/"), slices.Clone(r.content[v.ID()])
			if idle {
				r.restart()
			} else {
				r.write(v, 1)
			}
			if err := r.mirror.Wait(r.ctx, v.ID()); !errors.Is(err, volumelog.ErrDiverged) {
				t.Fatalf("Wait: %v", err)
			}
			r.write(v, 40)
			r.collect(v)
			r.must(r.engine.Forget(r.ctx, v.ID(), r.set.Tap(r.from), true))
			time.Sleep(3 * deleteAfter)
			if after := r.list(r.second, "volumes/"); !slices.Equal(before, after) {
				t.Errorf("the mirror changed from %v to %v", before, after)
			}
			r.content[v.ID()] = content
			r.rehearse(v.ID(), cache.RestoreOptions{})
		})
	}
}

func TestEmptiedMirrorIsFilledAgain(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.wait(v)
		r.unwatch()
		r.must(r.second.Delete(r.ctx, r.list(r.second, "")...))
		time.Sleep(2 * probeEvery)
		r.rehearse(v.ID(), cache.RestoreOptions{})
	})
}

func TestIdleRequestsDoNotGrowWithVolumes(t *testing.T) {
	run(t, nil, func(r *rig) {
		r.level5.Store(true)
		idle := func(volumes int) int {
			for i := range volumes {
				r.must(r.mirror.Wait(r.ctx, r.create(fmt.Sprint("v", i)).ID()))
			}
			time.Sleep(time.Minute)
			before := requests(r.from) + requests(r.to)
			time.Sleep(10 * time.Minute)
			return requests(r.from) + requests(r.to) - before
		}
		if one, many := idle(1), idle(12); many > one+5 || one > 100 {
			t.Errorf("requests in ten minutes: %d with one volume, %d with 13", one, many)
		}
	})
}

func TestScrubRepairsEachBucketFromTheOther(t *testing.T) {
	const interval = time.Minute
	run(t, func(o *cache.Options) { o.Scrub = cache.ScrubOptions{Interval: interval, ReadPeriod: interval} }, func(r *rig) {
		v := r.create("v")
		r.write(v, 60)
		r.collect(v)
		r.must(r.mirror.Wait(r.ctx, v.ID()))
		var live []string
		for _, key := range r.list(r.first, "volumes/") {
			if o, _ := r.first.Head(r.ctx, key); !volumelog.ParseKey(key).Log.IsZero() && o.Size > blockBytes {
				live = append(live, key)
			}
		}
		for i, b := range []objectstore.Bucket{r.first, r.second} {
			lost, corrupt, short := live[3*i], live[3*i+1], live[3*i+2]
			body, err := b.Get(r.ctx, corrupt, 1<<20)
			r.must(errors.Join(err, b.Delete(r.ctx, lost, corrupt, short)))
			body[len(body)/2]++
			r.must(errors.Join(b.PutIfAbsent(r.ctx, corrupt, body), b.PutIfAbsent(r.ctx, short, body[:100])))
		}
		time.Sleep(2 * interval)
		if s := v.Status(); s.BucketDamage != "" {
			t.Errorf("damage remains: %s", s.BucketDamage)
		}
		for _, b := range []objectstore.Bucket{r.first, r.second} {
			r.must(volumelog.CheckCopy(r.ctx, b, v.ID(), v.Uploaded(), volumelog.DepthPayloads))
		}
		if missing := slices.DeleteFunc(live, func(key string) bool { return slices.Contains(r.list(r.first, key), key) }); len(missing) > 0 {
			t.Errorf("not put back: %v", missing)
		}
	})
}

func TestLateMarkOfAFinishedCopyIsVoid(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.wait(v)
		r.must(r.second.PutIfAbsent(r.ctx, "incomplete/"+v.ID().String()+".mirror", []byte("late")))
		if marked, err := volumelog.IncompleteCopies(r.ctx, r.second); err != nil || len(marked) > 0 {
			t.Errorf("incomplete: %v, %v", marked, err)
		}
		r.set.Remove(r.mirror)
		r.write(v, 60)
		r.collect(v)
		r.start()
		r.wait(v)
		r.rehearse(v.ID(), cache.RestoreOptions{})
	})
}

func TestCopyOfADeletedVolumeIsIncompleteAgain(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.wait(v)
		r.set.Remove(r.mirror)
		r.unwatch()
		r.must(r.second.Delete(r.ctx, r.list(r.second, "volumes/")...))
		gate, began := make(chan struct{}), make(chan struct{}, 1)
		r.to.Add(faulty.Fault{Op: objectstore.OpPut, Prefix: "volumes/", Action: faulty.Delay, Gate: gate, Began: began, Times: 1})
		r.start()
		<-began
		if marked, err := volumelog.IncompleteCopies(r.ctx, r.second); err != nil || len(marked) != 1 {
			t.Errorf("incomplete: %v, %v", marked, err)
		}
		close(gate)
		r.wait(v)
		r.rehearse(v.ID(), cache.RestoreOptions{})
	})
}

// The owner retries a snapshot, and finds the manifest without putting it again.
func TestSnapshotWhosePutSeemedToFail(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.wait(v)
		manifests := "volumes/" + v.ID().String() + "/snapshot/"
		r.from.Add(faulty.Fault{Op: objectstore.OpPut, Prefix: manifests, Action: faulty.WinThenFail, Times: 1})
		r.from.Add(faulty.Fault{Op: objectstore.OpGetRange, Prefix: manifests, Action: faulty.Fail, Err: objectstore.ErrTransient})
		_, err := v.CreateSnapshot(r.ctx, "s", cache.SnapshotOptions{})
		r.must(errors.Join(err, v.Wait(r.ctx, cache.Object)))
		r.from.Clear()
		r.wait(v)
		if missing := r.onlyIn(r.first, r.second); len(missing) > 0 {
			t.Errorf("the mirror lacks %v", missing)
		}
	})
}

// A restore in the mirror comes just before a catch-up's checkpoint arrives there.
func TestRestoreDuringACatchUp(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.must(r.mirror.Wait(r.ctx, v.ID()))
		content := slices.Clone(r.content[v.ID()])
		r.set.Remove(r.mirror)
		r.write(v, 120)
		r.collect(v)
		gate, began := make(chan struct{}), make(chan struct{}, 1)
		r.to.Add(faulty.Fault{Op: objectstore.OpPut, Prefix: "volumes/" + v.ID().String() + "/checkpoint/", Action: faulty.Delay, Gate: gate, Began: began})
		r.start()
		<-began
		r.content[v.ID()] = content
		r.restore(r.second, v.ID(), cache.RestoreOptions{})
		close(gate)
		if err := r.mirror.Wait(r.ctx, v.ID()); !errors.Is(err, volumelog.ErrDiverged) {
			t.Errorf("Wait: %v", err)
		}
		r.rehearse(v.ID(), cache.RestoreOptions{})
	})
}
