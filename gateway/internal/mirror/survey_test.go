package mirror

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func withoutScheduledScrub(o *cache.Options) { o.Scrub.Interval = 100 * 365 * 24 * time.Hour }

// loseData deletes the data objects of v from the first bucket, and reads until that is noticed.
func (r *rig) loseData(v *cache.Volume) {
	r.t.Helper()
	r.damage(r.first, false, slices.DeleteFunc(r.list(r.first, dirOf(v, "log/")), func(key string) bool {
		return len(r.get(r.first, key)) <= volumelog.HeaderBlock
	})...)
	for off := int64(0); v.Status().BucketDamage == ""; off += blockBytes {
		if got, err := v.Read(r.ctx, off, blockBytes); err == nil {
			got.Release()
		} else if off == volumeBytes {
			r.t.Fatal("no read has missed an object")
		}
	}
}

// reopen restarts the engine, and returns v in it. whileDown may be nil.
func (r *rig) reopen(v *cache.Volume, whileDown func()) *cache.Volume {
	r.t.Helper()
	cfg := v.Status().Config
	r.must(r.engine.Close(r.ctx))
	if whileDown != nil {
		whileDown()
	}
	r.engine = r.newEngine(func(o *cache.Options) { *o = r.options })
	r.polled.Store(r.engine)
	v, err := r.engine.Volume(r.ctx, cfg)
	r.must(err)
	return v
}

// wantHealed waits for the repair, and restores v from the first bucket.
func (r *rig) wantHealed(v *cache.Volume) {
	r.t.Helper()
	time.Sleep(10 * time.Minute)
	if damage := v.Status().BucketDamage; damage != "" {
		r.t.Fatal(damage)
	}
	if known, err := volumelog.ReadDamage(r.ctx, r.first, v.ID()); err != nil || known.Survey {
		r.t.Errorf("the bucket still records %+v: %v", known, err)
	}
	r.restore(r.copyOf(r.first), v.ID(), cache.RestoreOptions{})
}

func TestSurveyOutlastsARestart(t *testing.T) {
	testtier.SlowUnderRace(t)
	for after := time.Duration(0); after < 200*time.Millisecond; after += 40 * time.Millisecond {
		t.Run(fmt.Sprint(after), func(t *testing.T) {
			run(t, withoutScheduledScrub, func(r *rig) {
				v := r.withSnapshot()
				r.loseData(v)
				time.Sleep(after)
				r.wantHealed(r.reopen(v, nil))
			})
		})
	}
}

func TestSurveyPassesToTheNextOwner(t *testing.T) {
	run(t, withoutScheduledScrub, func(r *rig) {
		v := r.withSnapshot()
		r.loseData(v)
		for known := (volumelog.KnownDamage{}); !known.Survey; time.Sleep(time.Millisecond) {
			var err error
			known, err = volumelog.ReadDamage(r.ctx, r.first, v.ID())
			r.must(err)
		}
		r.wantHealed(r.reopen(v, func() { r.must(r.options.FS.Remove("/cache/damage/" + v.ID().String() + ".json")) }))
	})
}

// The log can be continued from an upload to the emptied bucket, although all before it is lost.
func TestBucketEmptiedJustBeforeARestart(t *testing.T) {
	run(t, withoutScheduledScrub, func(r *rig) {
		v := r.withSnapshot()
		time.Sleep(time.Minute)
		r.damage(r.first, false, r.list(r.first, "")...)
		r.write(v, 2)
		r.must(v.RepairRecords(r.ctx))
		v = r.reopen(v, nil)
		time.Sleep(time.Minute)
		r.engine.ProbeBuckets(r.ctx)
		r.wantHealed(v)
	})
}

// In a former mirror, a late deletion of a temporary fence can remove the object that opens an epoch.
func TestMapIsRebuiltWithoutTheOpenObject(t *testing.T) {
	run(t, withoutScheduledScrub, func(r *rig) {
		r.set.Remove(r.mirror)
		v := r.create("v")
		r.collect(v)
		open := volumelog.LogKey(v.ID(), volumelog.Position{Epoch: v.Status().Epoch})
		v = r.reopen(v, func() {
			r.damage(r.first, false, open)
			r.options.HomeStore = homemap.NewMem()
		})
		time.Sleep(time.Minute)
		r.must(v.Serving())
		r.write(v, 2)
		r.wantHealed(v)
	})
}

// The comparison puts back the object that the probe would miss.
func TestComparisonBeforeTheProbeStartsASurvey(t *testing.T) {
	run(t, withoutScheduledScrub, func(r *rig) {
		v := r.create("v")
		r.nextEpoch(v)
		r.must(r.mirror.Wait(r.ctx, v.ID()))
		r.damage(r.first, false, r.list(r.first, "")...)
		r.write(v, 1)
		r.restart()
		time.Sleep(time.Minute)
		r.engine.ProbeBuckets(r.ctx)
		r.wantHealed(v)
		r.wait(v)
	})
}

// The scrub's turn can repair some volumes of an emptied bucket before the probe, which takes the
// volumes in random order.
func TestProbePassesRepairedVolumes(t *testing.T) {
	run(t, withoutScheduledScrub, func(r *rig) {
		var all []*cache.Volume
		for i := range 8 {
			all = append(all, r.create(fmt.Sprint(i)))
		}
		r.wait(all...)
		r.damage(r.first, false, r.list(r.first, "")...)
		for i := 0; i < len(all); i += 2 {
			r.write(all[i], 1)
			r.engine.NoteLoss(all[i].ID())
		}
		time.Sleep(time.Minute)
		r.engine.ProbeBuckets(r.ctx)
		for _, v := range all {
			r.wantHealed(v)
		}
	})
}
