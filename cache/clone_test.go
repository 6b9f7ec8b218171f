package cache

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// clone takes the snapshot "s" of parent if it has none, and clones it.
func (r *familyRig) clone(parent *Volume, id byte) *Volume {
	r.t.Helper()
	if _, err := parent.findSnapshot("s"); err != nil {
		r.snapshot(parent, "s")
	}
	v, err := parent.Clone(r.t.Context(), "s", r.config(id))
	succeed(r.t, err)
	return v
}

func (r *familyRig) purge(ids ...byte) {
	r.t.Helper()
	for _, id := range ids {
		succeed(r.t, r.e.Forget(r.t.Context(), r.config(id).ID, r.config(id).Bucket, true))
	}
}

// wantGone checks that nothing but fences and tombstones remains of the volumes.
func (r *familyRig) wantGone(ids ...byte) {
	r.t.Helper()
	for _, id := range ids {
		wantPurged(r.t, r.w.bucket, r.config(id).ID)
	}
}

func TestPurgeFamilyInAnyOrder(t *testing.T) {
	for _, order := range [][]byte{{1, 2, 3, 4}, {1, 4, 2, 3}, {2, 4, 1, 3}, {4, 3, 2, 1}, {2, 3, 1, 4}} {
		withFamily(t, func(t *testing.T, r *familyRig) {
			volumes := map[byte]*Volume{1: r.v, 2: r.clone(r.v, 2), 4: r.clone(r.v, 4)}
			r.write(volumes[2], "_bb")
			volumes[3] = r.clone(volumes[2], 3)
			r.write(volumes[3], "__c.")
			content := map[byte]string{1: "xxxx", 2: "yyyy", 3: "abc.", 4: "aaaa"}
			for _, id := range []byte{1, 2} {
				r.write(volumes[id], content[id])
				succeed(t, volumes[id].DeleteSnapshot(t.Context(), "s"))
			}
			for i, id := range order {
				r.purge(id)
				r.v.Sweep()
				r.settle()
				if i == 0 && id == 1 {
					r.wantStored(1, 4, 1)
				}
				r = r.elsewhere()
				for _, id := range order[i+1:] {
					r.v = r.restore(id)
					r.want(r.v, content[id])
				}
			}
			r.wantGone(order...)
		})
	}
}

func TestCloneCrash(t *testing.T) {
	testtier.SlowUnderRace(t)
	atEveryCrashPoint(t, func(t *testing.T, r *familyRig, interrupt func(func(context.Context) error) bool) {
		r.snapshot(r.v, "s")
		r.write(r.v, "bbbb")
		succeed(t, r.v.Wait(t.Context(), Object))
		done := interrupt(func(ctx context.Context) error {
			_, err := r.v.Clone(ctx, "s", r.config(2))
			return err
		})
		succeed(t, r.v.DeleteSnapshot(t.Context(), "s"))
		r.settle()
		_, err := volumelog.Inspect(t.Context(), r.w.bucket, r.config(2).ID, false)
		if done {
			r.want(r.open(2), "aaaa")
		} else if err == nil {
			r.want(r.restore(2), "aaaa")
		}
		if err == nil {
			r.purge(2)
			succeed(t, r.v.ReleaseClones(t.Context()))
			r.settle()
		}
		r.wantStored(1, 4, 0)
		if len(r.objects(2, "")) > 0 {
			r.wantGone(2)
		}
	})
}

// slowOrigin runs a function just before the first object of a log is stored.
type slowOrigin struct {
	objectstore.Bucket
	meanwhile func()
}

func (b slowOrigin) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if strings.Contains(key, "/log/") {
		b.meanwhile()
	}
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

func TestCloneRacesPurgeOfParent(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		r.snapshot(r.v, "s")
		cfg := r.config(2)
		cfg.Bucket = slowOrigin{cfg.Bucket, func() { r.purge(1) }}
		_, err := r.v.Clone(t.Context(), "s", cfg)
		wantErrorIs(t, err, volumelog.ErrPurged)
		r.wantGone(1, 2)
	})
}

func TestFencedOwnerCannotClone(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		r.snapshot(r.v, "s")
		r.settle()
		r.elsewhere().restore(1)
		_, err := r.v.Clone(t.Context(), "s", r.config(2))
		wantErrorIs(t, err, ErrFenced)
		if left := r.objects(2, ""); len(left) > 0 {
			t.Fatalf("the clone has objects without a pin: %v", left)
		}
	})
}

func TestPurgeOfFamilyCrash(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, last := range []bool{false, true} {
		atEveryCrashPoint(t, func(t *testing.T, r *familyRig, interrupt func(func(context.Context) error) bool) {
			r.write(r.clone(r.v, 2), "b")
			id := byte(1)
			if last {
				r.purge(1)
				id = 2
			}
			interrupt(func(ctx context.Context) error { return r.e.Forget(ctx, r.config(id).ID, r.config(id).Bucket, true) })
			if !last {
				r.purge(1)
				r.want(r.open(2), "baaa")
			}
			r.purge(2)
			r.wantGone(1, 2)
		})
	}
}

func TestCloneSurvivesLossOfItsPin(t *testing.T) {
	for _, purge := range []bool{false, true} {
		withFamily(t, func(t *testing.T, r *familyRig) {
			clone := r.clone(r.v, 2)
			succeed(t, r.e.Forget(t.Context(), r.v.id, nil, false))
			succeed(t, r.w.bucket.Delete(t.Context(), volumelog.LogKey(r.v.id, r.v.Snapshots()[0].Position)))
			if !purge {
				v, _, err := r.e.RestoreWith(t.Context(), r.config(1), RestoreOptions{AllowLoss: true})
				succeed(t, err)
				r.write(v, "xxxx")
				r.settle()
			}
			r.purge(1)
			r.want(clone, "aaaa")
			r.purge(2)
			r.wantGone(1, 2)
		})
	}
}

func TestFlattenCrash(t *testing.T) {
	testtier.SlowUnderRace(t)
	atEveryCrashPoint(t, func(t *testing.T, r *familyRig, interrupt func(func(context.Context) error) bool) {
		clone := r.clone(r.v, 2)
		r.write(clone, "_b")
		r.purge(1)
		interrupt(func(ctx context.Context) error { return clone.Flatten(ctx, nil) })
		clone = r.open(2)
		r.settle()
		r.want(clone, "abaa")
		if _, needed := clone.Origin(); needed {
			succeed(t, clone.Flatten(t.Context(), nil))
		}
		r.wantGone(1)
		r.want(r.elsewhere().restore(2), "abaa")
	})
}

func TestSnapshotOfFlattenedCloneKeepsParent(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		clone := r.clone(r.v, 2)
		r.snapshot(clone, "shared")
		r.write(clone, "b")
		r.purge(1)
		succeed(t, clone.Flatten(t.Context(), nil))
		grandchild := r.clone(clone, 3)
		r.settle()
		succeed(t, clone.Rollback(t.Context(), "shared"))
		succeed(t, clone.DeleteSnapshot(t.Context(), "shared"))
		r.settle()
		r.want(clone, "aaaa")
		r.purge(2)
		r.wantGone(1)
		r.want(grandchild, "baaa")
	})
}

// A rollback of the bucket has erased a restore, and both sites go on. The former site's flatten says
// nothing about the restored clone.
func TestFormerSitesFlattenKeepsThePin(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		clone := r.clone(r.v, 2)
		pins := []volumelog.Pin{{Clone: clone.id, Snapshot: r.v.Snapshots()[0].Position}}
		wantReleased := func(want int) {
			t.Helper()
			if released, err := volumelog.ReleasedPins(t.Context(), r.w.bucket, pins); err != nil || len(released) != want {
				t.Fatalf("%d pins are released, want %d: %v", len(released), want, err)
			}
		}
		r.settle()
		other := newFamilySite(t, combine(t, newWorld(), newWorld(), r.w))
		restored := other.restore(2)
		other.write(restored, "_b")
		other.settle()

		succeed(t, clone.Flatten(t.Context(), nil))
		wantReleased(1)
		uploadAgain := func(dir string) {
			for _, o := range other.objects(2, dir) {
				if body, err := other.w.bucket.Get(t.Context(), o.Key, o.Size); err != nil {
					t.Fatal(err)
				} else if err := r.w.bucket.PutIfAbsent(t.Context(), o.Key, body); !errors.Is(err, objectstore.ErrExists) {
					succeed(t, err)
				}
			}
		}
		uploadAgain(fmt.Sprintf("log/%016x/", restored.ownership().Epoch))
		wantReleased(0) // the log has a gap

		succeed(t, restored.home.WriteCheckpoint(t.Context()))
		uploadAgain("checkpoint")
		table, err := volumelog.ReadSnapshotTable(t.Context(), r.w.bucket, clone.id, nil)
		if _, inherits := table.Origin(); err != nil || !inherits {
			t.Fatalf("the log does not end with the restored clone: %v", err)
		}
		wantReleased(0)
	})
}

type foreignBucket struct{ objectstore.Bucket }

func (foreignBucket) URL() string { return "mem://foreign" }

func TestCloneMistakes(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		r.clone(r.v, 2)
		succeed(t, r.e.Forget(t.Context(), r.config(2).ID, nil, false))
		for name, change := range map[string]func(*VolumeConfig){
			"smaller":      func(c *VolumeConfig) { c.SizeBytes /= 2 },
			"block size":   func(c *VolumeConfig) { c.BlockSize = 4096 },
			"other bucket": func(c *VolumeConfig) { c.Bucket = foreignBucket{c.Bucket} },
			"parent's ID":  func(c *VolumeConfig) { c.ID = r.v.id },
			"used ID":      func(c *VolumeConfig) { c.ID = r.config(2).ID },
		} {
			cfg := r.config(3)
			change(&cfg)
			if _, err := r.v.Clone(t.Context(), "s", cfg); err == nil {
				t.Fatalf("%s: accepted", name)
			}
		}
		succeed(t, r.v.ReleaseClones(t.Context()))
		if pins := r.v.Snapshots()[0].Clones; len(pins) != 1 {
			t.Fatalf("pins: %v", pins)
		}

		// A copy of the bucket that lacks the parent's data is not a volume of zeros.
		succeed(t, r.w.bucket.Delete(t.Context(), r.objects(1, "log/")[1].Key))
		_, _, err := r.e.Restore(t.Context(), r.config(2))
		wantErrorIs(t, err, objectstore.ErrCorrupt)
		succeed(t, r.w.bucket.Delete(t.Context(), r.objects(1, "snapshot/")[0].Key))
		_, _, err = r.e.RestoreWith(t.Context(), r.config(2), RestoreOptions{AllowLoss: true})
		wantErrorIs(t, err, objectstore.ErrCorrupt)
		r.purge(1, 2)
		r.wantGone(1, 2)
	})
}

// An earlier copy keeps a purged parent alive. Without the pin, that parent could delete the
// clone's data there.
func TestCopyOfCloneNeedsItsPin(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		mirror := func(to objectstore.Bucket) error {
			r.settle()
			done, err := (&volumelog.Mirror{From: r.w.bucket, To: to}).Run(t.Context())
			for _, v := range done {
				err = errors.Join(err, v.Err)
			}
			return err
		}
		earlier, fresh := objectstore.NewMem(), newWorld()
		r.snapshot(r.v, "s")
		succeed(t, mirror(earlier))
		r.clone(r.clone(r.v, 2), 3)
		r.purge(1, 2)
		wantErrorIs(t, mirror(earlier), volumelog.ErrBadCopy)

		succeed(t, mirror(fresh.bucket))
		site := newFamilySite(t, fresh)
		site.want(site.restore(3), "aaaa")
		site.purge(3)
		site.wantGone(1, 2, 3)
	})
}

// An updated backup keeps a purged clone, but its parent there has released the pin.
func TestRestoreOfCloneNeedsItsPin(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		backup := newWorld()
		update := func() {
			r.settle()
			_, err := (&volumelog.Mirror{From: r.w.bucket, To: backup.bucket}).Run(t.Context())
			succeed(t, err)
		}
		r.clone(r.v, 2)
		r.write(r.v, "bbbb")
		update()
		r.purge(2)
		succeed(t, r.v.ReleaseClones(t.Context()))
		update()

		site := newFamilySite(t, backup)
		_, _, err := site.e.Restore(t.Context(), site.config(2))
		wantErrorIs(t, err, volumelog.ErrBadCopy)
		clone, _, err := site.e.RestoreWith(t.Context(), site.config(2), RestoreOptions{AllowLoss: true})
		succeed(t, err)
		succeed(t, clone.Flatten(t.Context(), nil))
		succeed(t, site.restore(1).DeleteSnapshot(t.Context(), "s"))
		site.settle()
		site.want(clone, "aaaa")
	})
}

// A crash can leave the pin of an unfinished clone in the journal, and not yet in the bucket.
func TestPinOfUnfinishedCloneIsReleased(t *testing.T) {
	for name, release := range map[string]func(*Volume, context.Context) error{
		"ReleaseClones": (*Volume).ReleaseClones,
		"Collect":       func(v *Volume, ctx context.Context) error { _, err := v.Collect(ctx, CollectOptions{}); return err },
	} {
		t.Run(name, func(t *testing.T) {
			withFamily(t, func(t *testing.T, r *familyRig) {
				s := r.snapshot(r.v, "s")
				r.settle()
				r.w.setFault(func(op string) error {
					if op == "put" {
						return objectstore.ErrTransient
					}
					return nil
				})
				_, err := r.v.editTable(t.Context(), volumelog.TableEdit{Op: volumelog.EditPin, Snapshot: s.ID, Clones: []uuid.UUID{r.config(2).ID}})
				succeed(t, err)
				synctest.Wait()
				r.w.setFault(nil)
				succeed(t, release(r.v, t.Context()))
				if pins := r.v.Snapshots()[0].Clones; len(pins) != 0 {
					t.Fatalf("pins: %v", pins)
				}
			})
		})
	}
}

// beforeGet calls do once, before the first GET of a key.
type beforeGet struct {
	objectstore.Bucket
	key string
	do  func()
}

func (b *beforeGet) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	if do := b.do; key == b.key && do != nil {
		b.do = nil
		do()
	}
	return b.Bucket.Get(ctx, key, limit)
}

func TestRestoreOfCloneRacesItsFlatten(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		clone, site := r.clone(r.v, 2), r.elsewhere()
		b := &beforeGet{Bucket: site.config(2).Bucket, key: "volumes/" + r.v.id.String() + "/tombstone", do: func() {
			succeed(t, clone.Flatten(t.Context(), nil))
			succeed(t, r.v.ReleaseClones(t.Context()))
		}}
		restored, _, err := site.e.Restore(t.Context(), VolumeConfig{ID: clone.id, Bucket: b})
		if succeed(t, err); b.do != nil {
			t.Fatal("the restore did not check the pin")
		}
		site.want(restored, "aaaa")
	})
}

func TestMoreClonesNeedLevel5(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		r.e.node.FormatLevel.Store(formatLevel4)
		r.snapshot(r.v, "s")
		pin := volumelog.TableEdit{Op: volumelog.EditPin, Snapshot: r.v.Snapshots()[0].ID}
		for range volumelog.MaxClones {
			if pin.Clones = append(pin.Clones, uuid.New()); len(pin.Clones) == 64 {
				succeed(t, r.v.uploadEdit(t.Context(), pin))
				pin.Clones = nil
			}
		}
		if _, err := r.v.Clone(t.Context(), "s", r.config(2)); !errors.Is(err, volumelog.ErrSnapshotLimit) || !strings.Contains(err.Error(), "finalize") {
			t.Fatal(err)
		}
		r.e.node.FormatLevel.Store(formatLevel5)
		r.clone(r.v, 3)
	})
}

func TestReleaseClonesAmongNeedsEvidence(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		live, purged, absent := r.clone(r.v, 2).id, r.clone(r.v, 3).id, uuid.New()
		r.purge(3)
		succeed(t, r.v.pinFor(t.Context(), r.v.Snapshots()[0].Snapshot, absent))
		succeed(t, r.v.ReleaseClonesAmong(t.Context(), live, purged, absent))
		if pins := r.v.Pins(); len(pins) != 2 || pins[0].Clone != live || pins[1].Clone != absent {
			t.Errorf("%v remain", pins)
		}
	})
}
