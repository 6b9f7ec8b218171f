package mirror

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// eraseTakeover restores v in the mirror, calls use with that copy, and rolls the mirror back.
// v then moves on to the copy's epoch plus ahead, and refills the mirror.
func (r *rig) eraseTakeover(v *cache.Volume, ahead int, use func(*cache.Volume)) *cache.Volume {
	r.must(r.mirror.Wait(r.ctx, v.ID()))
	r.set.Remove(r.mirror)
	earlier := r.copyOf(r.second)
	other := r.restore(r.second, v.ID(), cache.RestoreOptions{})
	time.Sleep(time.Minute)
	use(other)
	r.rollBack(r.second, earlier)
	for int(v.Uploaded().Epoch) < int(other.Uploaded().Epoch)+ahead {
		r.nextEpoch(v)
	}
	r.start()
	r.must(r.mirror.Wait(r.ctx, v.ID()))
	return other
}

func (r *rig) nextEpoch(v *cache.Volume) {
	r.must(v.EndEpoch(r.ctx))
	time.Sleep(time.Minute)
}

func TestVerifyRenewsAnErasedTakeover(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		other := r.eraseTakeover(v, -1, func(*cache.Volume) {})
		restored := slices.Clone(r.content[v.ID()])
		r.write(v, 2)
		r.must(r.mirror.Wait(r.ctx, v.ID()))
		_, err := other.Verify(r.ctx)
		r.must(err)
		r.content[v.ID()] = restored
		r.rehearse(v.ID(), cache.RestoreOptions{})
	})
}

func TestVerifyFencesAnOwnerWhoseEpochsWereReplaced(t *testing.T) {
	for _, ahead := range []int{-1, 0, 1} {
		t.Run(fmt.Sprint(ahead), func(t *testing.T) {
			run(t, nil, func(r *rig) {
				v := r.create("v")
				own := slices.Clone(r.content[v.ID()])
				other := r.eraseTakeover(v, ahead, func(other *cache.Volume) {
					r.write(other, 1)
					r.nextEpoch(other)
				})
				if _, err := other.Verify(r.ctx); !errors.Is(err, cache.ErrFenced) {
					t.Errorf("Verify: %v", err)
				}
				r.content[v.ID()] = own
				r.rehearse(v.ID(), cache.RestoreOptions{})
			})
		})
	}
}

func TestSourceIsNotRepairedWithAnotherSitesObjects(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		own := slices.Clone(r.content[v.ID()])
		other := r.eraseTakeover(v, 0, func(other *cache.Volume) { r.write(other, 4) })
		r.write(other, 30) // with a checkpoint
		time.Sleep(2 * probeEvery)
		if s := r.mirror.Status(v.ID()); s.State != Diverged {
			t.Errorf("status %+v", s)
		}
		for _, key := range append(r.list(r.second, dirOf(v, "checkpoint/")), r.list(r.second, dirOf(v, "log/"))...) {
			_, err := r.set.Repair(r.ctx, r.from.URL(), v.ID(), key)
			r.must(err)
		}
		r.content[v.ID()] = own
		r.restore(r.copyOf(r.first), v.ID(), cache.RestoreOptions{})
	})
}

func TestRollbackToJustBeforeTheEndOfTheFirstCopy(t *testing.T) {
	for _, wait := range []bool{false, true} {
		run(t, nil, func(r *rig) {
			v := r.create("v")
			r.must(r.mirror.Wait(r.ctx, v.ID()))
			r.must(r.second.Delete(r.ctx, "complete/"+v.ID().String()))
			r.must(r.second.PutIfAbsent(r.ctx, "incomplete/"+v.ID().String()+".mirror", []byte("x")))
			held, _ := r.mirror.Receipt(v.ID())
			if _, err := v.TryRestore(r.ctx, checked{r.second, r}, held); !errors.Is(err, cache.ErrNotRestorable) {
				r.t.Errorf("TryRestore: %v", err)
			}
			if wait {
				r.must(r.mirror.Wait(r.ctx, v.ID()))
			} else {
				time.Sleep((marksEvery + 1) * probeEvery)
			}
			if found, err := volumelog.HasCopy(r.ctx, r.second, v.ID()); !found {
				r.t.Errorf("wait %v: the copy is still incomplete (%v)", wait, err)
			}
		})
	}
}

// The former site's objects continue the epoch in which the restore had put its fence.
func TestPastStateIsNotAnotherSites(t *testing.T) {
	run(t, nil, func(r *rig) {
		mark := func() time.Time {
			time.Sleep(time.Second)
			defer time.Sleep(time.Second)
			return time.Now()
		}
		v := r.create("v")
		r.must(v.SetHistory(r.ctx, time.Hour))
		r.write(v, 1)
		shared := mark()
		r.write(v, 1)
		other := r.eraseTakeover(v, math.MinInt32, func(other *cache.Volume) {
			r.write(other, 1)
			_, err := other.FindPast(r.ctx, shared)
			r.must(err)
			time.Sleep(time.Minute)
		})
		r.write(v, 1)
		foreign := mark()
		r.write(v, 1)
		r.must(r.mirror.Wait(r.ctx, v.ID()))
		if past, err := other.FindPast(r.ctx, foreign); !errors.Is(err, volumelog.ErrNoHistory) {
			r.t.Errorf("found %+v, %v", past, err)
		}
	})
}

func TestAnotherSitesPinDoesNotCompleteAClone(t *testing.T) {
	run(t, nil, func(r *rig) {
		empty := r.copyOf(r.second)
		v := r.create("v")
		clone := r.clone(v, "s")
		r.write(clone, 30) // after a checkpoint, its log is readable without the origin
		r.wait(v, clone)
		r.set.Remove(r.mirror)
		other := r.restore(r.second, v.ID(), cache.RestoreOptions{})
		time.Sleep(time.Minute)
		r.rollBack(r.second, empty)
		r.unwatch()
		r.write(other, 30) // with a checkpoint, which lists the pin
		r.start()
		ctx, cancel := context.WithTimeout(r.ctx, 10*time.Minute)
		defer cancel()
		if r.mirror.Wait(ctx, clone.ID()) == nil {
			r.t.Error("the mirror has the clone without its origin")
		}
	})
}

// Another site's mirror has begun a first copy into the volume's bucket, and has then diverged.
func TestVerifyClearsTheMarkOfAnUnfinishedCopy(t *testing.T) {
	for _, emptied := range []bool{false, true} {
		run(t, withoutScheduledScrub, func(r *rig) {
			r.set.Remove(r.mirror)
			v, err := r.engine.Create(r.ctx, r.config("v"))
			r.must(errors.Join(err, v.Wait(r.ctx, cache.Object)))
			time.Sleep(time.Minute)
			if emptied {
				r.damage(r.first, false, r.list(r.first, dirOf(v, "log/"))...)
			}
			r.content[v.ID()] = make([]byte, volumeBytes)
			r.write(v, 1)
			r.must(r.first.PutIfAbsent(r.ctx, "incomplete/"+v.ID().String()+".mirror", []byte("x")))
			_, err = v.Verify(r.ctx)
			r.must(err)
			report, err := volumelog.Examine(r.ctx, r.first, v.ID(), volumelog.Need{})
			if err := errors.Join(err, report.RecordErr()); err != nil {
				r.t.Errorf("emptied %v: %v", emptied, err)
			}
			r.restore(r.first, v.ID(), cache.RestoreOptions{})
		})
	}
}
