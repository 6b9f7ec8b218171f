package sites

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/standby"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// restoreFixture is the bucket of an imported, encrypted volume with checkpoints, two epochs and a
// rollback, and of its clone.
type restoreFixture struct {
	objects, beforeClone SimBackup
	parent, clone        uuid.UUID
}

func newRestoreFixture(t *testing.T) (f restoreFixture) {
	testtier.SlowUnderRace(t) // the skip of the site would only end the bubble
	synctest.Test(t, func(t *testing.T) {
		ctx, site := t.Context(), NewSimSite(t, objectstore.NewMem())
		write := func(name string, b byte) {
			WriteBlocks(t, site.Named(name).Medium(), 1, bytes.Repeat([]byte{b}, 4096))
			engine, err := site.Named(name).Served()
			NoError(t, err)
			NoError(t, engine.Wait(ctx, cache.Object))
		}
		image := api.ImportImage{Volume: api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096, Encrypt: true}, Format: "raw", Length: 1}
		NoError(t, ErrorOf(site.ImportImage(ctx, image, strings.NewReader("x"))))
		NoError(t, ErrorOf(site.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
		write("v", 'a')
		write("v", 'b')
		NoError(t, ErrorOf(site.Machine.Site.Client().CollectVolume(ctx, "v", api.CollectVolume{})))
		f.beforeClone = site.Link.Target.Backup()
		NoError(t, ErrorOf(site.Machine.Site.Client().CloneVolume(ctx, "v", api.CloneVolume{Snapshot: "s", Name: "c"})))
		write("c", 'c')
		site.Restart()
		NoError(t, ErrorOf(site.RollbackVolume(ctx, "v", api.RollbackVolume{Snapshot: "s"})))
		write("v", 'd')
		write("c", 'e')
		f.objects, f.parent, f.clone = site.Link.Target.Backup(), site.Named("v").ID, site.Named("c").ID
	})
	return f
}

// siteWith returns an empty site whose bucket has the objects.
func siteWith(t *testing.T, objects SimBackup) *SimSite {
	site := NewSimSite(t, objectstore.NewMem())
	site.Link.Target.RollBack(objects)
	return site
}

// harms returns ways to damage the fixture, by name.
func (f restoreFixture) harms() map[string]func(SimBackup) {
	all := map[string]func(SimBackup){
		"intact":          func(SimBackup) {},
		"unfinished copy": func(b SimBackup) { b["incomplete/"+f.parent.String()] = []byte("x") },
		"older parent": func(b SimBackup) {
			maps.DeleteFunc(b, func(key string, _ []byte) bool { return volumelog.ParseKey(key).Volume == f.parent })
			maps.Copy(b, f.beforeClone)
		},
	}
	short := strings.NewReplacer("volumes/", "", f.parent.String(), "v", f.clone.String(), "c", "00000000000000", "", "/", "-")
	for key, body := range f.objects {
		if volumelog.ParseKey(key).Volume == uuid.Nil {
			continue
		}
		all["lost "+short.Replace(key)] = func(b SimBackup) { delete(b, key) }
		all["empty "+short.Replace(key)] = func(b SimBackup) { b[key] = []byte{} }
		all["corrupt "+short.Replace(key)] = func(b SimBackup) {
			b[key] = slices.Clone(body)
			b[key][min(40, len(body)-1)]++
		}
	}
	return all
}

// restoreVerdict is what a check says. Some checks do not tell obstacles from other damage.
type restoreVerdict struct {
	err           error
	withOtherHarm bool
}

// runRestoreChecks returns the verdict of each check, and whether the volume has any defect.
func runRestoreChecks(site *SimSite, id uuid.UUID) (_ map[string]restoreVerdict, defective bool) {
	t, ctx, b := site.T, site.T.Context(), site.Link.Bucket
	verdicts := map[string]restoreVerdict{}
	for _, depth := range []volumelog.Depth{volumelog.DepthListing, volumelog.DepthHeaders, volumelog.DepthPayloads} {
		report, err := volumelog.Examine(ctx, b, id, volumelog.Need{Depth: depth})
		NoError(t, err)
		verdicts[fmt.Sprint("depth ", depth)], defective = restoreVerdict{err: errors.Join(report.Obstacles...)}, report.Err() != nil
	}
	info, err := volumelog.Inspect(ctx, b, id, true)
	NoError(t, err)
	verdicts["inspection"] = restoreVerdict{err: errors.Join(info.Obstacles...)}

	mismatch, err := new(standby.Site).Verify(ctx, b, standby.Volume{ID: id}, nil, nil)
	verdicts["rehearsal"] = restoreVerdict{err: Either(mismatch != "", errors.New(mismatch), err)}

	whole := volumelog.Receipt{Volume: id, Position: volumelog.Position{Epoch: info.Epoch + 1}}
	_, err = whole.Try(ctx, b, volumelog.NewKeys(id, site.Parts.Keys, false), rand.New(rand.NewPCG(1, 1)))
	verdicts["recovery check"] = restoreVerdict{err, true}
	return verdicts, defective
}

func TestChecksAgreeWithTheRestore(t *testing.T) {
	t.Parallel()
	f, refusals := newRestoreFixture(t), 0
	for name, harm := range f.harms() {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				objects := maps.Clone(f.objects)
				harm(objects)
				site, ctx, copied := siteWith(t, objects), t.Context(), objectstore.NewMem()
				copies, err := (&volumelog.Mirror{From: site.Link.Bucket, To: copied}).Run(ctx)
				NoError(t, err)
				for _, c := range copies {
					report, err := volumelog.Examine(ctx, copied, c.ID, volumelog.Need{Depth: volumelog.DepthListing})
					if said := cmp.Or(c.Err, c.Obstacle); err != nil || (said == nil) != (len(report.Obstacles) == 0) {
						t.Errorf("the copy of %s says %v, but has the obstacles %v (%v)", c.Name, said, report.Obstacles, err)
					}
				}
				if listed, err := site.Restorable(ctx, site.Link.URL()); len(listed) != 2 {
					t.Errorf("restoring all volumes would try %v: %v", listed, err)
				}
				for _, id := range []uuid.UUID{f.clone, f.parent} {
					verdicts, defective := runRestoreChecks(site, id)
					_, refusal := site.RestoreVolume(ctx, api.RestoreVolume{From: site.Link.URL(), Volume: id.String(), As: Either(id == f.clone, "c", "v")})
					if refusal != nil {
						refusals++
					}
					if name == "intact" && defective {
						t.Errorf("the fixture is damaged: %v", verdicts)
					}
					for check, v := range verdicts {
						excused := v.err != nil && v.withOtherHarm && defective
						if (v.err == nil) != (refusal == nil) && !excused {
							t.Errorf("%s of the %s says %v, but the restore says %v", check, Either(id == f.clone, "clone", "parent"), v.err, refusal)
						}
					}
				}
			})
		})
	}
	t.Logf("%d restores of %d were refused", refusals, 2*len(f.harms()))
}

func TestCloneWithoutItsParentNamesIt(t *testing.T) {
	f := newRestoreFixture(t)
	Simulated(t, func(t *testing.T) {
		maps.DeleteFunc(f.objects, func(key string, _ []byte) bool { return volumelog.ParseKey(key).Volume == f.parent })
		site := siteWith(t, f.objects)
		for _, allowLoss := range []bool{false, true} {
			_, err := site.RestoreVolume(t.Context(), api.RestoreVolume{From: site.Link.URL(), Volume: "c", AllowLoss: allowLoss})
			if said := fmt.Sprint(err); !strings.Contains(said, f.parent.String()) || strings.Contains(said, "--allow-loss") {
				t.Errorf("with allowLoss %t: %v", allowLoss, err)
			}
		}
	})
}

func TestAllowLossAcceptsALostImportRecord(t *testing.T) {
	f := newRestoreFixture(t)
	Simulated(t, func(t *testing.T) {
		records := slices.DeleteFunc(slices.Collect(maps.Keys(f.objects)), func(key string) bool { return !strings.Contains(key, f.parent.String()+"/disk/") })
		delete(f.objects, slices.Max(records))
		site := siteWith(t, f.objects)
		restore := func(s *SimSite, allowLoss bool) (api.Restored, error) {
			return s.RestoreVolume(t.Context(), api.RestoreVolume{From: s.Link.URL(), Volume: "v", AllowLoss: allowLoss})
		}
		site.Link.BeforePut(func(key string) error { return Either(strings.Contains(key, "/disk/"), objectstore.ErrFull, nil) })
		if _, err := restore(site, true); err == nil {
			t.Fatal("restored without a new record")
		}
		site.Link.Heal()
		if _, err := restore(site, false); api.ReasonOf(err) != api.ReasonImportUnfinished {
			t.Fatalf("after an interrupted restore: %v", err)
		}
		if r, err := restore(site, true); err != nil || !strings.Contains(r.Loss, "image may be incomplete") {
			t.Fatalf("loss %q: %v", r.Loss, err)
		}
		next := siteWith(t, site.Link.Target.Backup())
		NoError(t, ErrorOf(restore(next, false)))
		if got := ReadBlocks(t, next.Named("v").Medium(), 0, 2); got[0] != 'x' || got[4096] != 'd' {
			t.Errorf("the blocks begin with %q and %q", got[0], got[4096])
		}
	})
}
