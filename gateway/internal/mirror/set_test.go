package mirror

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const scrubEvery = time.Minute

// scrubbed makes each pass read everything, or nothing but listings.
func scrubbed(reads bool) func(*cache.Options) {
	return func(o *cache.Options) {
		if o.Scrub.Interval = scrubEvery; reads {
			o.Scrub.ReadPeriod = scrubEvery
		}
	}
}

func dirOf(v *cache.Volume, dir string) string { return "volumes/" + v.ID().String() + "/" + dir }

func (r *rig) get(b objectstore.Bucket, key string) []byte {
	body, err := b.Get(r.ctx, key, 1<<30)
	if !errors.Is(err, objectstore.ErrNotFound) {
		r.must(err)
	}
	return body
}

// damage deletes objects, or inverts a bit in each. It returns their contents.
func (r *rig) damage(b objectstore.Bucket, corrupt bool, keys ...string) map[string][]byte {
	r.t.Helper()
	if len(keys) == 0 {
		r.t.Fatal("there is nothing to damage")
	}
	was := map[string][]byte{}
	for _, key := range keys {
		was[key] = r.get(b, key)
		r.must(b.Delete(r.ctx, key))
		if bad := slices.Clone(was[key]); corrupt {
			bad[min(len(bad)/2, 100)] ^= 1
			r.must(b.PutIfAbsent(r.ctx, key, bad))
		}
	}
	return was
}

func (r *rig) wantBack(b objectstore.Bucket, was map[string][]byte) {
	r.t.Helper()
	for _, key := range slices.Sorted(maps.Keys(was)) {
		if !bytes.Equal(r.get(b, key), was[key]) {
			r.t.Errorf("%s was not put back", key)
		}
	}
}

// bare returns the log objects of one kind that have no payload.
func (r *rig) bare(v *cache.Volume, kind volumelog.Kind) []string {
	return slices.DeleteFunc(r.list(r.first, dirOf(v, "log/")), func(key string) bool {
		h, err := volumelog.DecodeHeader(r.get(r.first, key))
		return err != nil || h.Kind != kind || h.PayloadBytes > 0
	})
}

// withSnapshot returns a mirrored volume in its second epoch, whose snapshot needs a thinned object.
func (r *rig) withSnapshot() *cache.Volume {
	v := r.create("v")
	r.write(v, 60)
	_, err := v.CreateSnapshot(r.ctx, "s", cache.SnapshotOptions{})
	r.must(err)
	r.must(v.EndEpoch(r.ctx))
	r.write(v, 60)
	r.collect(v)
	r.collect(v)
	term := volumelog.Term{Epoch: v.Uploaded().Epoch, Open: true}
	r.must(term.PutDisk(r.ctx, r.set.Tap(r.from), v.ID(), volumelog.Disk{Identity: v.ID()}))
	r.must(r.mirror.Wait(r.ctx, v.ID()))
	return v
}

func (r *rig) wantIntact(v *cache.Volume) {
	r.t.Helper()
	found, err := v.Verify(r.ctx)
	if err != nil || len(found.Damaged)+len(found.DamagedSnapshots) > 0 || v.Status().BucketDamage != "" {
		r.t.Errorf("verification: %+v, %v, %s", found, err, v.Status().BucketDamage)
	}
	r.must(r.mirror.Wait(r.ctx, v.ID()))
	for _, b := range []objectstore.Bucket{r.first, r.second} {
		r.must(volumelog.CheckCopy(r.ctx, b, v.ID(), v.Uploaded(), volumelog.DepthPayloads))
	}
}

func TestScrubPutsBackWhatTheOwnerCannotRewrite(t *testing.T) {
	testtier.SlowUnderRace(t)
	for name, keys := range map[string]func(*rig, *cache.Volume) []string{
		"snapshot and its layers": func(r *rig, v *cache.Volume) []string {
			s, err := v.FindSnapshot("s")
			r.must(err)
			m, err := volumelog.ReadSnapshot(r.ctx, r.first, v.ID(), s.Snapshot, nil)
			r.must(err)
			return append(m.PartKeys(), m.Key())
		},
		"thinned objects": func(r *rig, v *cache.Volume) []string {
			return slices.DeleteFunc(r.list(r.first, dirOf(v, "log/")), func(key string) bool { return !strings.Contains(key, ".") })
		},
		"open objects": func(r *rig, v *cache.Volume) []string { return r.bare(v, volumelog.KindOpen) },
		"disk record":  func(r *rig, v *cache.Volume) []string { return r.list(r.first, dirOf(v, "disk/")) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, scrubbed(true), func(r *rig) {
				v := r.withSnapshot()
				for _, corrupt := range []bool{false, true} {
					was := r.damage(r.first, corrupt, keys(r, v)...)
					time.Sleep(2 * scrubEvery)
					r.wantBack(r.first, was)
				}
				if n := v.SnapshotSummary().Damaged; n > 0 {
					t.Error("the snapshot was reported as damaged")
				}
				r.wantIntact(v)
			})
		})
	}
}

func TestLostCheckpointsAndRecordsAreReplaced(t *testing.T) {
	run(t, scrubbed(true), func(r *rig) {
		v := r.withSnapshot()
		all := r.list(r.first, dirOf(v, "checkpoint/"))
		was := r.damage(r.first, false, all[len(all)-1]) // the log shows no gap
		time.Sleep(2 * scrubEvery)
		r.wantBack(r.first, was)
		for _, corrupt := range []bool{false, true} {
			for _, dir := range []string{"checkpoint", "keys/", "settings/"} {
				r.damage(r.first, corrupt, r.list(r.first, dirOf(v, dir))...)
			}
			time.Sleep(2 * scrubEvery)
			r.collect(v)
			r.wantIntact(v)
		}
		r.restore(r.first, v.ID(), cache.RestoreOptions{})
	})
}

func TestScrubRepairsTheMirrorsMetadata(t *testing.T) {
	run(t, scrubbed(true), func(r *rig) {
		v := r.withSnapshot()
		keys := slices.DeleteFunc(r.list(r.first, dirOf(v, "")), func(key string) bool {
			return !volumelog.ParseKey(key).Log.IsZero() && len(r.get(r.first, key)) > volumelog.HeaderBlock
		})
		for _, corrupt := range []bool{true, false} {
			was := r.damage(r.second, corrupt, keys...)
			time.Sleep(2 * scrubEvery)
			r.wantBack(r.second, was)
		}
		r.rehearse(v.ID(), cache.RestoreOptions{})
	})
}

func TestLockedVolumeGetsItsKeyFromTheMirror(t *testing.T) {
	for _, corrupt := range []bool{false, true} {
		run(t, nil, func(r *rig) {
			v := r.create("v")
			r.keys.Set(volumelog.MasterKey{2}, volumelog.MasterKey{1})
			r.must(v.RewrapKey(r.ctx))
			r.must(r.mirror.Wait(r.ctx, v.ID()))
			config, records := v.Status().Config, r.list(r.first, dirOf(v, "keys/"))
			_, err := r.engine.Detach(r.ctx, v.ID())
			r.must(err)
			r.damage(r.first, corrupt, records...)
			v, err = r.engine.Volume(r.ctx, config)
			r.must(err)
			r.write(v, 1)
			if first := r.list(r.first, dirOf(v, "keys/"))[0]; first != records[0] {
				t.Errorf("%s is back, which the old master key unwraps", first)
			}
			r.restore(r.first, v.ID(), cache.RestoreOptions{})
		})
	}
}

func TestInterruptedRepairIsRepeated(t *testing.T) {
	run(t, scrubbed(true), func(r *rig) {
		v := r.withSnapshot()
		was := r.damage(r.first, true, r.list(r.first, dirOf(v, "snapshot/"))...)
		r.from.Add(faulty.Fault{Op: objectstore.OpPut, Prefix: dirOf(v, "snapshot/")})
		time.Sleep(2 * scrubEvery)
		if left := r.list(r.first, dirOf(v, "snapshot/")); len(left) > 0 {
			t.Fatalf("the repair did not get as far as its put: %v", left)
		}
		r.write(v, 40)
		r.collect(v)
		r.restart()
		r.from.Clear()
		time.Sleep(2 * scrubEvery)
		r.wantBack(r.first, was)
		r.wantIntact(v)
	})
}

// withPast returns a mirrored volume with history, and a time and its content. Only the history needs the
// returned objects, which lead up to that time through a fence.
func (r *rig) withPast() (v *cache.Volume, at time.Time, content []byte, keys []string) {
	v = r.create("v")
	r.must(v.SetHistory(r.ctx, 24*time.Hour))
	r.write(v, 1)
	before := r.list(r.first, dirOf(v, "log/"))
	r.write(v, 6)
	r.must(v.EndEpoch(r.ctx))
	r.write(v, 6)
	at, content = time.Now(), slices.Clone(r.content[v.ID()])
	keys = r.list(r.first, dirOf(v, "log/"))[len(before):]
	time.Sleep(time.Second)
	r.write(v, 200)
	r.collect(v)
	r.must(r.mirror.Wait(r.ctx, v.ID()))
	return v, at, content, keys
}

func (r *rig) wantPast(v *cache.Volume, at time.Time, content []byte) {
	r.t.Helper()
	past, err := v.FindPast(r.ctx, at)
	r.must(err)
	_, err = v.SnapshotPast(r.ctx, "past", past, "")
	r.must(err)
	c, err := v.Clone(r.ctx, "past", r.config("past"))
	r.must(err)
	got, err := c.Read(r.ctx, 0, volumeBytes)
	r.must(err)
	defer got.Release()
	if !bytes.Equal(bytes.Join(got.Buffers(), nil), content) {
		r.t.Error("the past state differs")
	}
}

func TestScrubRepairsTheHistory(t *testing.T) {
	for _, corrupt := range []bool{false, true} {
		run(t, scrubbed(corrupt), func(r *rig) {
			v, at, content, keys := r.withPast()
			kept := r.bare(v, volumelog.KindFence)
			if !corrupt {
				kept = r.bare(v, volumelog.KindOpen) // it vouches for the fence
			}
			was := r.damage(r.first, corrupt, slices.DeleteFunc(keys, func(key string) bool { return slices.Contains(kept, key) })...)
			for range 4 {
				r.write(v, 5)
				r.collect(v)
				time.Sleep(scrubEvery / 2)
			}
			r.wantBack(r.first, was)
			if gaps := v.HistoryGaps(); len(gaps) > 0 {
				t.Errorf("gaps: %+v", gaps)
			}
			r.wantPast(v, at, content)
		})
	}
}

func TestRestoreToThePastRepairsItsLog(t *testing.T) {
	run(t, nil, func(r *rig) {
		v, at, content, keys := r.withPast()
		r.damage(r.first, true, keys[0])
		r.damage(r.first, false, keys[len(keys)-1])
		r.wantPast(v, at, content)
	})
}

func TestHistoryGapIsReported(t *testing.T) {
	events := make(chan string, 100)
	run(t, func(o *cache.Options) {
		scrubbed(false)(o)
		o.Events = func(e cache.Event) {
			if e.Type == "history_gap" {
				events <- e.Type
			}
		}
	}, func(r *rig) {
		v, at, content, keys := r.withPast()
		time.Sleep(2 * scrubEvery)
		r.set.Remove(r.mirror)
		before := requests(r.from)
		time.Sleep(scrubEvery)
		if n, objects := requests(r.from)-before, len(r.list(r.first, dirOf(v, "log/"))); n > objects/2 {
			t.Errorf("a pass over %d objects takes %d requests", objects, n)
		}

		r.damage(r.first, false, keys[1])
		time.Sleep(3 * scrubEvery)
		gaps := v.HistoryGaps()
		if len(gaps) != 1 || len(events) != 1 || !strings.Contains(gaps[0].Reason, keys[1]) || gaps[0].From.After(at) || !gaps[0].To.After(at) {
			t.Fatalf("%d events, gaps %+v", len(events), gaps)
		}
		if found, err := v.Verify(r.ctx); err != nil || len(found.DamagedSnapshots) != 1 {
			t.Errorf("verification: %+v, %v", found, err)
		}
		succeeding := func() *cache.Volume { return r.restore(r.copyOf(r.first), v.ID(), cache.RestoreOptions{}) }
		sameGap := func(a, b cache.HistoryGap) bool {
			return a.From.Equal(b.From) && a.To.Equal(b.To) && a.Reason == b.Reason
		}
		if next := succeeding(); !slices.EqualFunc(next.HistoryGaps(), gaps, sameGap) || next.SnapshotSummary().HistoryGaps != 1 {
			t.Errorf("the next owner knows of %+v", next.HistoryGaps())
		}
		r.start()
		time.Sleep(2 * scrubEvery)
		if gaps := append(v.HistoryGaps(), succeeding().HistoryGaps()...); len(gaps) > 0 {
			t.Errorf("gaps after the repair: %+v", gaps)
		}
		r.wantPast(v, at, content)
	})
}

// What is put back must not let the mirror follow a bucket that has lost its data.
func TestEmptiedBucketDoesNotSpoilTheMirror(t *testing.T) {
	for _, lag := range []int{0, 40} {
		run(t, nil, func(r *rig) {
			v := r.withSnapshot()
			r.wait(v)
			r.set.Remove(r.mirror)
			r.write(v, lag)
			r.damage(r.first, false, r.list(r.first, "volumes/")...)
			r.write(v, 40)
			for range 2 { // the rig checks the mirror after each change
				r.restart()
				time.Sleep(time.Minute)
				r.must(v.RepairRecords(r.ctx))
				_, err := v.Verify(r.ctx)
				r.must(err)
			}
			if lag == 0 { // the mirror has all that was lost
				r.unwatch()
				r.restore(r.first, v.ID(), cache.RestoreOptions{})
			}
		})
	}
}

// The volumes are idle, and the engine has no read cache on disk.
func TestEmptiedBucketIsFilledFromTheMirror(t *testing.T) {
	testtier.SlowUnderRace(t)
	run(t, withoutScheduledScrub, func(r *rig) {
		v := r.withSnapshot()
		all := []*cache.Volume{v, r.clone(v, "c"), r.create("empty")}
		r.wait(all...)
		r.damage(r.first, false, r.list(r.first, "")...)
		r.must(all[2].RepairRecords(r.ctx))
		if found, err := volumelog.Inspect(r.ctx, r.first, all[2].ID(), true); err != nil || len(found.Damaged) == 0 {
			t.Errorf("a volume without a log: %+v, %v", found, err)
		}
		r.engine.ProbeBuckets(r.ctx)
		time.Sleep(time.Minute)
		for _, v := range all {
			if s := v.Status(); s.BucketDamage != "" || v.SnapshotSummary().Damaged > 0 {
				t.Errorf("volume %s: %q, %+v", s.Config.Name, s.BucketDamage, v.SnapshotSummary())
			}
			r.restore(r.copyOf(r.first), v.ID(), cache.RestoreOptions{})
		}
		r.wait(all...)
	})
}

func TestOneLostObjectStartsASurvey(t *testing.T) {
	run(t, withoutScheduledScrub, func(r *rig) {
		v := r.create("v")
		r.write(v, 60)
		r.must(r.mirror.Wait(r.ctx, v.ID(), r.create("other").ID()))
		r.collect(v)
		time.Sleep(time.Minute)
		before := requests(r.from)
		if r.engine.ProbeBuckets(r.ctx); requests(r.from) != before+1 {
			t.Errorf("a probe of two intact volumes took %d requests", requests(r.from)-before)
		}

		r.loseData(v)
		r.must(v.Wait(r.ctx, cache.Object))
		r.restore(r.copyOf(r.first), v.ID(), cache.RestoreOptions{})
	})
}

func TestRepairRefuses(t *testing.T) {
	refused := func(r *rig, v *cache.Volume, keys ...string) {
		r.t.Helper()
		for _, key := range keys {
			was := r.get(r.first, key)
			if ok, _ := r.set.Repair(r.ctx, r.from.URL(), v.ID(), key); ok || !bytes.Equal(was, r.get(r.first, key)) || r.get(r.second, key) == nil {
				r.t.Errorf("%s was put back, or the mirror lacks it", key)
			}
		}
	}
	t.Run("a purged volume", func(t *testing.T) {
		run(t, nil, func(r *rig) {
			v := r.withSnapshot()
			r.must(r.engine.Forget(r.ctx, v.ID(), r.set.Tap(r.from), true))
			refused(r, v, r.onlyIn(r.second, r.first)...)
		})
	})
	t.Run("another history", func(t *testing.T) {
		run(t, nil, func(r *rig) {
			v := r.create("v")
			r.must(r.mirror.Wait(r.ctx, v.ID()))
			r.set.Remove(r.mirror)
			promoted := r.restore(r.second, v.ID(), cache.RestoreOptions{})
			r.write(promoted, 2)
			r.start()
			refused(r, v, r.onlyIn(r.second, r.first)...)
		})
	})
	t.Run("another history of a clone's parent", func(t *testing.T) {
		run(t, nil, func(r *rig) {
			v := r.create("v")
			r.must(r.mirror.Wait(r.ctx, v.ID()))
			r.set.Remove(r.mirror)
			clone := r.clone(v, "s")
			r.write(r.restore(r.second, v.ID(), cache.RestoreOptions{}), 2)
			foreign := r.onlyIn(r.second, r.first)
			for _, key := range r.list(r.first, dirOf(clone, "")) {
				r.must(r.second.PutIfAbsent(r.ctx, key, r.get(r.first, key)))
			}
			r.start()
			refused(r, clone, foreign...)
		})
	})
	t.Run("writes that a restore has given up", func(t *testing.T) {
		run(t, func(o *cache.Options) { o.CheckpointObjects = 1000 }, func(r *rig) {
			v := r.create("v")
			content, hole := slices.Clone(r.content[v.ID()]), volumelog.LogKey(v.ID(), v.Uploaded().Position)
			r.write(v, 1)
			r.write(v, 1)
			r.must(r.mirror.Wait(r.ctx, v.ID()))
			r.damage(r.first, false, hole)
			r.content[v.ID()] = content
			r.restore(r.first, v.ID(), cache.RestoreOptions{AllowLoss: true})
			refused(r, v, hole)
		})
	})
	t.Run("a corrupt fence", func(t *testing.T) {
		run(t, nil, func(r *rig) {
			v := r.withSnapshot()
			fences := r.bare(v, volumelog.KindFence)
			r.damage(r.first, true, fences...)
			refused(r, v, fences...)
		})
	})
}
