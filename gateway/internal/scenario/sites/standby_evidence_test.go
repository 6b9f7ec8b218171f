package sites

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

func TestPromotionKnowsThatTheSiteHasLeftItsBucket(t *testing.T) { leaveBucket(t, 0) }

func TestLastConfigurationIsRetried(t *testing.T) { leaveBucket(t, 3*time.Minute) }

// leaveBucket has a site stop publishing in its first bucket, which refuses its records for a while.
func leaveBucket(t *testing.T, outage time.Duration) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		o, other := SiteOptions{Bucket: w.NewBucket("first")}, w.NewBucket("second")
		p, c := &SitePair{SimWorld: w, A: w.NewSite("a", o), B: w.NewSite("b", o)}, w.NewSite("c", SiteOptions{Bucket: other})
		p.Create(c, "v", "")
		NoError(t, c.Client().DeleteVolume(ctx, "v", api.DeleteVolume{}))
		NoError(t, ErrorOf(p.A.Client().PublishSite(ctx, api.PublishSite{})))
		NoError(t, ErrorOf(p.B.Client().FollowSite(ctx, api.FollowSite{URL: o.Bucket.URL})))
		time.Sleep(5 * time.Second)
		if outage > 0 {
			p.A.Link(o.Bucket).Cut("site/")
		}
		NoError(t, ErrorOf(p.A.Client().RestoreVolume(ctx, api.RestoreVolume{From: other.URL, Volume: "v"})))
		time.Sleep(outage)
		p.A.Link(o.Bucket).Heal()
		time.Sleep(5*time.Second + outage/2)
		p.A.Crash()
		const want = "1 volume in other buckets"
		WantText(t, []string{fmt.Sprint(ErrorOf(p.B.Client().PromoteSite(ctx, api.PromoteSite{})))}, want)
		WantText(t, p.Promote(p.B, api.PromoteSite{Force: true}).Warnings, want)
	})
}

func TestHandoverKeepsTheLastCopy(t *testing.T) {
	for _, want := range []string{"nothing was handed over", "unfinished"} {
		RunPair(t, SharedKey, func(t *testing.T, p *SitePair) {
			old := p.Bucket.Backup()
			p.Store('b')
			whole, link := p.Bucket.Backup(), p.A.Link(p.Bucket)
			link.Intercept(func(objectstore.Op, string) error {
				if want != "unfinished" || len(p.A.Nodes[0].Gateway().Parts.Catalog.State().Targets) == 0 {
					p.RollBackVolumes(old)
				}
				return nil
			})
			WantCode(t, p.HandOver(p.A), api.CodeConflict, want)
			NoError(t, ErrorOf(p.A.Client().Volume(t.Context(), "v")))
			link.Heal()
			maps.Copy(whole, p.Bucket.Backup())
			p.Bucket.RollBack(whole)
			p.SwitchOver(p.A, p.B)
			p.Disk.MustHoldAt(p.B.Nodes[0], 'b')
		})
	}
}

func TestPromotionVerifiesAHandover(t *testing.T) {
	for _, level := range []int{4, 0} {
		for _, fault := range []string{"late", "short", "drill"} {
			t.Run(fmt.Sprint(fault, level), func(t *testing.T) {
				RunPair(t, SiteOptions{Level: level}, func(t *testing.T, p *SitePair) {
					old := p.Bucket.Backup()
					p.Store('b')
					NoError(t, p.HandOver(p.A))
					whole := p.Bucket.Backup()
					if fault == "drill" {
						p.Drill()
					} else {
						p.RollBackVolumes(old)
					}
					WantText(t, p.Promote(p.B, api.PromoteSite{DryRun: true}).Obstacles, "volume v: ")
					for range 2 {
						if out := p.Promote(p.B, api.PromoteSite{}); out.Failed != 1 || out.Lossless {
							t.Fatalf("%+v", out)
						}
					}
					if fault == "late" {
						p.Bucket.RollBack(whole)
					}
					out := p.Promote(p.B, api.PromoteSite{Force: fault != "late"})
					if out.Failed > 0 || !out.HandedOver || out.Lossless != (fault == "late" && level == 0) {
						t.Fatalf("%+v", out)
					}
					p.WantProblem(p.B, api.ProblemWritesLost, fault != "late")
				})
			})
		}
	}
}

// Each command loses power before each of its puts in turn.
func TestReceiptsSurviveCrashes(t *testing.T) {
	RunPair(t, SharedKey, func(t *testing.T, p *SitePair) {
		from, to := p.A, p.B
		for step, more := int64(0), true; more; step++ {
			more = false
			crashIn := func(s *WorldSite, command func()) {
				link := s.Link(p.Bucket)
				link.Changes.Store(0)
				link.Intercept(func(op objectstore.Op, _ string) error {
					if op == objectstore.OpPut && link.Changes.Load() >= step {
						s.Crash()
					}
					return nil
				})
				command()
				link.Heal()
				more = more || !s.Nodes[0].Running()
				NoError(t, s.Start())
			}
			p.Disk.MustFill('b' + byte(step))
			crashIn(from, func() { _ = p.HandOver(from) })
			NoError(t, p.HandOver(from))
			crashIn(to, func() { _, _ = to.Client().PromoteSite(t.Context(), api.PromoteSite{}) })
			if out := p.Promote(to, api.PromoteSite{}); len(out.Volumes) > 0 && !out.Lossless {
				t.Fatalf("step %d: %+v", step, out)
			}
			p.Disk.MustHoldAt(to.Nodes[0], 'b'+byte(step))
			from, to = to, from
		}
	})
}

func TestDisasterPromotionNamesLosses(t *testing.T) {
	for _, want := range []string{"the bucket ends at", "it was restored in this bucket"} {
		RunPair(t, SharedKey, func(t *testing.T, p *SitePair) {
			old := p.Bucket.Backup()
			p.B.Crash() // a map that is ahead of the bucket would stop the restore
			p.Store('b')
			time.Sleep(3 * time.Second)
			if p.A.Crash(); strings.Contains(want, "restored") {
				p.Drill()
			} else {
				p.RollBackVolumes(old)
			}
			NoError(t, p.B.Start())
			WantText(t, p.Promote(p.B, api.PromoteSite{}).Warnings, "volume v: "+want)
			p.B.Crash()
			NoError(t, p.B.Start())
			p.WantProblem(p.B, api.ProblemWritesLost, true)
		})
	}
}

func TestPromotionIsRefusedOnlyWhileTheSiteWrites(t *testing.T) {
	RunPair(t, SharedKey, func(t *testing.T, p *SitePair) {
		time.Sleep(2 * time.Minute)
		p.A.Link(p.Bucket).Cut("/log/")
		p.Disk.MustFill('b')
		time.Sleep(3 * time.Second)
		WantCode(t, ErrorOf(p.B.Client().PromoteSite(t.Context(), api.PromoteSite{})), api.CodeConflict, "standby handover")
		p.A.Crash()
		began := time.Now()
		WantText(t, p.Promote(p.B, api.PromoteSite{}).Warnings, "volume v: the former site had acknowledged")
		if took := time.Since(began); took > 8*time.Second {
			t.Errorf("the promotion took %s of simulated time", took)
		}
	})
}

func TestPromotionNamesUnpublishedVolumes(t *testing.T) {
	RunPair(t, SharedKey, func(t *testing.T, p *SitePair) {
		p.A.Link(p.Bucket).Cut("site/")
		p.Create(p.A, "fresh", "")
		p.Create(p.A, "scrapped", "")
		time.Sleep(10 * time.Second)
		NoError(t, p.A.Client().DeleteVolume(t.Context(), "scrapped", api.DeleteVolume{}))
		p.A.Crash()
		out := p.Promote(p.B, api.PromoteSite{})
		if WantText(t, out.Warnings, `"fresh" is in the bucket`); strings.Contains(fmt.Sprint(out.Warnings), "scrapped") {
			t.Errorf("%q", out.Warnings)
		}
		p.WantProblem(p.B, api.ProblemWritesLost, true) // although the last report shows no loss
	})
}

func TestPromotionServesAllButAConflict(t *testing.T) {
	RunPair(t, SharedKey, func(t *testing.T, p *SitePair) {
		p.Create(p.A, "beside", IQN)
		p.Create(p.A, "apart", IQN+"2")
		p.Create(p.B, "own", IQN)
		p.WantProblem(p.B, api.ProblemStandbyNotReady, true)
		WantText(t, p.Promote(p.B, api.PromoteSite{DryRun: true}).Obstacles, "LUN 0")
		NoError(t, p.HandOver(p.A))
		WantCode(t, ErrorOf(p.B.Client().PromoteSite(t.Context(), api.PromoteSite{})), api.CodeConflict, "volume v, because own has its LUN")
		if s := p.B.Nodes[0].Gateway().Parts.Catalog.State(); len(s.Targets) != 2 || len(s.Target(IQN).LUNs) != 2 {
			t.Fatalf("%+v", s.Targets)
		}
		NoError(t, p.Disk.Session.Reconnect(p.B.Nodes[0]))
		if p.Disk.Write(0, make([]byte, 4096), true) == nil {
			t.Fatal("a write for v went to the standby's own volume")
		}
		NoError(t, p.B.Client().UnmapLUN(t.Context(), IQN, 0))
		p.Promote(p.B, api.PromoteSite{})
		NoError(t, ErrorOf(p.Disk.Session.Attach(0)))
		p.Disk.MustHoldAt(p.B.Nodes[0], 'a')
	})
}

func TestDryRunAndHealthCheckAccess(t *testing.T) {
	RunPair(t, SharedKey, func(t *testing.T, p *SitePair) {
		check := func(obstacle string) {
			t.Helper()
			time.Sleep(16 * time.Minute)
			p.WantProblem(p.B, api.ProblemStandbyNotReady, obstacle != "")
			if out := p.Promote(p.B, api.PromoteSite{DryRun: true}); obstacle != "" {
				WantText(t, out.Obstacles, obstacle)
			} else if len(out.Obstacles) > 0 || len(out.Volumes) != 1 {
				t.Fatalf("%+v", out)
			}
		}
		rekey := func(s *WorldSite, keys ...string) {
			s.SetKeys(keys...)
			NoError(t, s.Nodes[0].Reload())
		}
		newer := strings.Repeat("2", 64) // it encrypts the records, but not yet the volume's key
		rekey(p.A, newer, SharedKey.Keys[0])
		rekey(p.B, newer)
		time.Sleep(10 * time.Second)
		p.A.Crash()
		objects, revision := p.Bucket.Backup(), p.B.Nodes[0].Gateway().Parts.Catalog.State().Revision
		check("key of volume v")
		rekey(p.B, newer, SharedKey.Keys[0])
		p.B.Link(p.Bucket).Intercept(func(op objectstore.Op, _ string) error {
			if op == objectstore.OpPut {
				return errors.New("access denied")
			}
			return nil
		})
		check("cannot write to")
		p.B.Link(p.Bucket).Heal()
		check("")
		if !reflect.DeepEqual(objects, p.Bucket.Backup()) || p.B.Nodes[0].Gateway().Parts.Catalog.State().Revision != revision {
			t.Error("the checks have changed the bucket or the catalogue")
		}
	})
}

func TestHandoverWithoutPromotionIsAProblem(t *testing.T) {
	RunPair(t, SharedKey, func(t *testing.T, p *SitePair) {
		NoError(t, p.HandOver(p.A))
		for _, open := range []bool{true, false} {
			time.Sleep(75 * time.Second)
			p.WantProblem(p.A, api.ProblemVolumeNotServed, open)
			p.WantProblem(p.B, api.ProblemVolumeNotServed, open)
			p.Promote(p.B, api.PromoteSite{})
		}
	})
}

func TestNodeThatMissedASwitchOverReportsNoTakeover(t *testing.T) {
	RunPair(t, SiteOptions{Nodes: 3}, func(t *testing.T, p *SitePair) {
		n := p.A.Nodes[2]
		n.Isolate(true)
		time.Sleep(15 * time.Second)
		p.SwitchOver(p.A, p.B)
		p.SwitchOver(p.B, p.A)
		time.Sleep(70 * time.Second)
		if s, err := n.Gateway().NodeStandby(t.Context()); err != nil || s.TakenOverIn != "" {
			t.Fatalf("%+v, %v", s, err)
		}
	})
}

// The volume's log has a snapshot and no data, and its former site still publishes it.
func TestFollowingKeepsAVolumeThatThisSiteRestored(t *testing.T) {
	RunPair(t, SiteOptions{}, func(t *testing.T, p *SitePair) {
		ctx, id := t.Context(), p.Spare("empty")
		time.Sleep(10 * time.Second)
		c := p.NewSite("c", p.B.Options).Client()
		NoError(t, ErrorOf(c.RestoreVolume(ctx, api.RestoreVolume{From: p.Bucket.URL, Volume: id, Force: true})))
		time.Sleep(5 * time.Second)
		WantCode(t, ErrorOf(c.FollowSite(ctx, api.FollowSite{URL: p.Bucket.URL, SetAside: true})), api.CodeConflict, "still owns")
	})
}
