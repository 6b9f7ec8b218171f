package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// family returns a mirrored volume and its clone, which alone keeps its snapshot.
func (r *rig) family() (parent, clone *cache.Volume) {
	parent = r.create("v")
	r.write(parent, 30)
	clone = r.clone(parent, "c")
	r.must(errors.Join(parent.DeleteSnapshot(r.ctx, "c"), r.mirror.Wait(r.ctx, parent.ID(), clone.ID())))
	return parent, clone
}

func (r *rig) purge(v *cache.Volume) {
	r.t.Helper()
	r.must(r.engine.Forget(r.ctx, v.ID(), r.set.Tap(r.from), true))
}

// churn releases pins, and overwrites and collects most of a volume.
func (r *rig) churn(v *cache.Volume) {
	r.t.Helper()
	r.must(v.ReleaseClones(r.ctx))
	for range 2 {
		r.write(v, 30)
		r.collect(v)
	}
}

func TestPinHoldsWhileTheMirrorHasTheClone(t *testing.T) {
	testtier.SlowUnderRace(t)
	for name, then := range map[string]func(*rig, *cache.Volume){
		"collected": func(*rig, *cache.Volume) {},
		"purged":    (*rig).purge,
		"restored": func(r *rig, v *cache.Volume) {
			there, _, err := r.newEngine(func(*cache.Options) {}).Restore(r.ctx, cache.VolumeConfig{ID: v.ID(), Bucket: r.second})
			r.must(err)
			r.churn(there)
		},
	} {
		for _, level5 := range []bool{false, true} {
			t.Run(fmt.Sprint("parent ", name, ", level 5 ", level5), func(t *testing.T) {
				run(t, nil, func(r *rig) {
					r.level5.Store(level5)
					v, c := r.family()
					r.restore(r.second, c.ID(), cache.RestoreOptions{})
					r.purge(c)
					r.to.Add(faulty.Fault{Op: objectstore.OpPut, Prefix: dirOf(v, "pinned/")})
					r.churn(v)
					r.restart()
					r.to.Clear()
					time.Sleep(2 * time.Minute)
					if s := r.mirror.Status(v.ID()); (s.State == Current) != level5 {
						t.Errorf("the parent is %+v", s)
					}
					then(r, v)
					time.Sleep(3 * deleteAfter)
					r.rehearse(c.ID(), cache.RestoreOptions{})
				})
			})
		}
	}
}

func TestCloneRestoredAfterItsPurgeKeepsItsData(t *testing.T) {
	for _, level5 := range []bool{false, true} {
		run(t, nil, func(r *rig) {
			r.level5.Store(level5)
			v, c := r.family()
			r.purge(c)
			r.churn(v)
			r.must(r.mirror.Wait(r.ctx, v.ID()))
			options := cache.RestoreOptions{AllowLoss: !level5}
			r.restore(r.second, c.ID(), options)
			time.Sleep(3 * deleteAfter)
			r.rehearse(c.ID(), options)
			r.wantWithheld(1)

			_, err := volumelog.PurgeDeleted(r.ctx, r.second, c.ID(), true)
			r.must(err)
			time.Sleep(10 * deleteAfter)
			r.wantWithheld(0)
			if left := r.onlyIn(r.second, r.first); slices.ContainsFunc(left, func(key string) bool { return strings.HasPrefix(key, dirOf(v, "")) }) {
				t.Errorf("garbage stays after the clone's purge in the mirror: %v", left)
			}
		})
	}
}

func (r *rig) wantWithheld(n int) {
	r.t.Helper()
	if _, withheld := r.mirror.Warnings(); len(withheld) != n {
		r.t.Errorf("withheld purges: %q, want %d", withheld, n)
	}
}

func TestCloneIsCopiedWithoutARecordOfItsParentsPurge(t *testing.T) {
	for _, restored := range []bool{false, true} {
		run(t, nil, func(r *rig) {
			r.level5.Store(true)
			v := r.create("v")
			r.must(v.EndEpoch(r.ctx))
			r.write(v, 1)
			r.must(r.mirror.Wait(r.ctx, v.ID()))
			r.set.Remove(r.mirror)
			var there *cache.Volume
			if restored {
				there = r.restore(r.second, v.ID(), cache.RestoreOptions{})
			} else {
				r.watched = []uuid.UUID{v.ID()}
			}
			r.churn(v)
			r.must(v.EndEpoch(r.ctx))
			r.write(v, 5)
			c := r.clone(v, "c")
			r.purge(v)
			r.start()
			if time.Sleep(2 * time.Minute); restored {
				r.write(there, 1) // it is not fenced
				if s := r.mirror.Status(c.ID()); s.State != Failing {
					t.Errorf("the clone is %+v", s)
				}
				return
			}
			r.wait(c)
			r.rehearse(c.ID(), cache.RestoreOptions{})
		})
	}
}

func TestVerifyFindsACloneWithoutItsPin(t *testing.T) {
	run(t, nil, func(r *rig) {
		v, c := r.family()
		r.purge(c)
		r.must(v.ReleaseClones(r.ctx))
		r.write(v, 1)
		r.must(r.mirror.Wait(r.ctx, v.ID()))
		there := r.restore(r.second, c.ID(), cache.RestoreOptions{AllowLoss: true})
		if _, err := there.Verify(r.ctx); err != nil || !strings.Contains(there.Status().BucketDamage, "flatten") {
			t.Errorf("Verify: %v; damage: %q", err, there.Status().BucketDamage)
		}
		r.must(errors.Join(there.Flatten(r.ctx, nil), there.Wait(r.ctx, cache.Object)))
		r.rehearse(c.ID(), cache.RestoreOptions{})
	})
}

// The parent's owner in the mirror is another site, which released the pin while the clone was purged there.
func TestCopyThatARestoreRefusesIsNotCurrent(t *testing.T) {
	run(t, nil, func(r *rig) {
		v, c := r.family()
		earlier, there := r.copyOf(r.second), r.restore(r.second, v.ID(), cache.RestoreOptions{})
		release := r.mirror.Hold(r.ctx, c.ID())
		_, err := volumelog.PurgeDeleted(r.ctx, r.second, c.ID(), true)
		r.must(errors.Join(err, there.ReleaseClones(r.ctx), there.Wait(r.ctx, cache.Object)))
		r.must(r.second.Delete(r.ctx, r.list(r.second, dirOf(c, ""))...))
		for _, key := range r.list(earlier, dirOf(c, "")) {
			r.must(r.second.PutIfAbsent(r.ctx, key, r.get(earlier, key)))
		}
		release()

		ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
		defer cancel()
		err = r.mirror.Wait(ctx, c.ID())
		if s := r.mirror.Status(c.ID()); !errors.Is(err, volumelog.ErrUnpinned) || s.State != Failing || !errors.Is(s.Err, volumelog.ErrUnpinned) {
			t.Fatalf("Wait: %v; the clone is %+v", err, s)
		}
		r.must(errors.Join(c.Flatten(r.ctx, nil), c.Wait(r.ctx, cache.Object)))
		r.wait(c)
		r.rehearse(c.ID(), cache.RestoreOptions{})
	})
}

func TestCopyByHandKeepsThePinOfARestoredClone(t *testing.T) {
	run(t, nil, func(r *rig) {
		v, c := r.family()
		r.set.Remove(r.mirror)
		r.restore(r.second, c.ID(), cache.RestoreOptions{})
		r.purge(c)
		r.must(v.ReleaseClones(r.ctx))
		r.write(v, 1)
		if done, err := (&volumelog.Mirror{From: r.first, To: r.second}).RunOn(r.ctx, v.ID()); err != nil || !errors.Is(done[0].Err, volumelog.ErrPinNeeded) {
			t.Errorf("copy: %+v, %v", done, err)
		}
		if _, err := volumelog.CatchUp(r.ctx, r.first, r.second, v.ID(), volumelog.Position{}); !errors.Is(err, volumelog.ErrPinNeeded) {
			t.Errorf("CatchUp: %v", err)
		}
		r.rehearse(c.ID(), cache.RestoreOptions{})
	})
}

// beforeTombstone calls do once, when a purge has closed a volume's log and is about to store its tombstone.
type beforeTombstone struct {
	objectstore.Bucket
	do func()
}

func (b *beforeTombstone) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if do := b.do; do != nil && strings.HasSuffix(key, "/tombstone") {
		b.do = nil
		do()
	}
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

func TestCopyKeepsThePinOfACloneThatWasMadeThere(t *testing.T) {
	run(t, nil, func(r *rig) {
		v, c := r.family()
		r.set.Remove(r.mirror)
		other := r.newEngine(func(*cache.Options) {})
		there, config := r.restoreOn(other, r.second, c.ID(), cache.RestoreOptions{}), r.config("d")
		config.Bucket = r.second
		_, err := there.CreateSnapshot(r.ctx, "d", cache.SnapshotOptions{})
		r.must(err)
		made, err := there.Clone(r.ctx, "d", config)
		r.must(err)
		r.content[made.ID()] = r.content[c.ID()]
		r.purge(c)
		r.must(v.ReleaseClones(r.ctx))
		r.write(v, 1)
		refused := func(when string) {
			if _, err := volumelog.CatchUp(r.ctx, r.first, r.second, v.ID(), volumelog.Position{}); !errors.Is(err, volumelog.ErrPinNeeded) {
				t.Errorf("CatchUp %s: %v", when, err)
			}
		}
		interrupted := &beforeTombstone{Bucket: r.second, do: func() { refused("during the purge of the clone between") }}
		r.must(other.Forget(r.ctx, c.ID(), interrupted, true))
		if interrupted.do != nil {
			t.Fatal("the purge has stored no tombstone")
		}
		refused("after that purge")
		r.rehearse(made.ID(), cache.RestoreOptions{})

		r.must(other.Forget(r.ctx, made.ID(), r.second, true))
		_, err = volumelog.CatchUp(r.ctx, r.first, r.second, v.ID(), volumelog.Position{})
		r.must(err)
	})
}

func TestPinHoldsThroughAFlattenedClone(t *testing.T) {
	run(t, nil, func(r *rig) {
		r.level5.Store(true)
		v, middle := r.family()
		c := r.clone(middle, "d")
		r.must(errors.Join(middle.DeleteSnapshot(r.ctx, "d"), r.mirror.Wait(r.ctx, c.ID())))
		r.restore(r.second, c.ID(), cache.RestoreOptions{})
		r.purge(c)
		r.must(errors.Join(middle.ReleaseClones(r.ctx), middle.Flatten(r.ctx, nil)))
		r.churn(v)
		time.Sleep(3 * deleteAfter)
		r.rehearse(c.ID(), cache.RestoreOptions{})
	})
}

func TestCloneDoesNotReadAnotherHistoryOfItsParent(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.must(r.mirror.Wait(r.ctx, v.ID()))
		ours, theirs := r.restore(r.first, v.ID(), cache.RestoreOptions{}), r.restore(r.second, v.ID(), cache.RestoreOptions{})
		shared, config := slices.Clone(r.content[v.ID()]), r.config("c")
		r.write(theirs, 1)
		_, err := theirs.CreateSnapshot(r.ctx, "s", cache.SnapshotOptions{})
		r.must(err)
		config.Bucket = r.second
		_, err = theirs.Clone(r.ctx, "s", config)
		r.must(err)
		r.content[config.ID], r.content[v.ID()] = r.content[v.ID()], shared
		r.write(ours, 1) // into an object of the same name
		e := r.newEngine(func(*cache.Options) {})
		r.restoreOn(e, r.first, v.ID(), cache.RestoreOptions{})
		r.restoreOn(e, r.to, config.ID, cache.RestoreOptions{})
	})
}
