package sites

import (
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestPromotionBringsLUNHistories(t *testing.T) {
	RunPair(t, SiteOptions{}, func(t *testing.T, p *SitePair) {
		NoError(t, p.A.Client().UnmapLUN(t.Context(), IQN, 0))
		NoError(t, ErrorOf(p.A.Client().CreateVolume(t.Context(), api.CreateVolume{Name: "successor", SizeBytes: 1 << 20, BlockSize: 4096, Target: IQN, LUN: new(0)})))
		p.SwitchOver(p.A, p.B)
		NoError(t, p.Disk.Session.Reconnect(p.B.Nodes[0]))
		if p.Disk.Write(0, make([]byte, 4096), true) == nil {
			t.Fatal("a write for v went to its successor")
		}
		NoError(t, ErrorOf(p.Disk.Session.Attach(0)))
		p.Disk.MustFill('b')
		p.SwitchOver(p.B, p.A)
		p.Disk.MustHoldAt(p.A.Nodes[0], 'b')
	})
}

func TestPromotionBringsTokensAndMirrors(t *testing.T) {
	RunPair(t, SharedKey, func(t *testing.T, p *SitePair) {
		ctx, far := t.Context(), p.NewBucket("far")
		driver, namesake, leaked := p.Token(p.A, "driver"), p.Token(p.B, "driver"), p.Token(p.A, "leaked")
		NoError(t, ErrorOf(p.A.Client().AddMirror(ctx, api.AddMirror{Name: "far", URL: far.URL})))
		if p.SwitchOver(p.A, p.B); !driver(p.B) || !namesake(p.B) || !leaked(p.B) {
			t.Fatal("a token is invalid after the promotion")
		}
		p.Disk.MustHoldAt(p.B.Nodes[0], 'a')
		p.Disk.MustFill('b')
		NoError(t, p.B.Client().Drain(ctx))
		NoError(t, ErrorOf(p.B.Client().WaitMirror(ctx, "far", api.WaitMirror{})))
		copied := p.NewBucket("copy")
		copied.RollBack(far.Backup())

		NoError(t, p.B.Client().RevokeAccessToken(ctx, "leaked"))
		own := p.Token(p.A, "own")
		if p.SwitchOver(p.B, p.A); !driver(p.A) || !own(p.A) || leaked(p.A) {
			t.Errorf("after the way back: %+v", p.A.Nodes[0].Gateway().Parts.Catalog.State().Tokens)
		}
		if all, err := p.A.Client().Mirrors(ctx); err != nil || len(all) != 1 {
			t.Errorf("%+v, %v", all, err)
		}
		c := p.NewSite("c", p.B.Options)
		NoError(t, ErrorOf(c.Client().RestoreVolume(ctx, api.RestoreVolume{From: copied.URL, Volume: "v", Force: true})))
		p.MapAt(c).MustHoldAt(c.Nodes[0], 'b')
	})
}

func TestMirrorThatIsLeftBehindIsAProblem(t *testing.T) {
	for _, o := range []SiteOptions{{}, {Level: 4, Keys: SharedKey.Keys}} {
		RunPair(t, o, func(t *testing.T, p *SitePair) {
			ctx, driver := t.Context(), p.Token(p.A, "driver")
			NoError(t, ErrorOf(p.A.Client().AddMirror(ctx, api.AddMirror{Name: "far", URL: p.NewBucket("far").URL})))
			time.Sleep(15 * time.Second)
			p.WantProblem(p.B, api.ProblemStandbyNotReady, true)
			if WantText(t, p.SwitchOver(p.A, p.B).Warnings, "API tokens"); driver(p.B) {
				t.Error("the token was published")
			}
			p.B.Crash()
			NoError(t, p.B.Start())
			if p.WantProblem(p.B, api.ProblemMirrorBehind, true); o.Level == 4 {
				NoError(t, ErrorOf(p.B.Client().PublishSite(ctx, api.PublishSite{})))
			} else {
				NoError(t, ErrorOf(p.B.Client().AddMirror(ctx, api.AddMirror{Name: "new", URL: p.NewBucket("new").URL})))
			}
			p.WantProblem(p.B, api.ProblemMirrorBehind, false)
		})
	}
}

// Volume v is slow to restore, so housekeeping sees the deleted volumes long before the import.
func TestPromotionBringsHolds(t *testing.T) {
	for _, level := range []int{0, 4} {
		RunPair(t, SiteOptions{Level: level}, func(t *testing.T, p *SitePair) {
			ctx, a, ids := t.Context(), p.A.Client(), map[string]string{}
			for _, name := range []string{"mapped", "protected", "retained"} {
				v, err := a.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 1 << 20})
				NoError(t, err)
				ids[name] = v.UUID
				NoError(t, ErrorOf(a.CreateSnapshot(ctx, name, api.CreateSnapshot{Name: "s"})))
				NoError(t, a.DeleteVolume(ctx, name, PurgeAfter(time.Minute)))
			}
			NoError(t, ErrorOf(a.MapLUN(ctx, IQN, api.MapLUN{Volume: ids["mapped"] + "@s"})))
			NoError(t, ErrorOf(a.ProtectVolume(ctx, ids["protected"])))
			NoError(t, ErrorOf(a.ChangeSnapshot(ctx, ids["retained"], "s", api.ChangeSnapshot{Retain: new(true)})))
			v, err := a.Volume(ctx, "v")
			NoError(t, err)
			time.Sleep(2 * time.Minute)
			NoError(t, p.HandOver(p.A))
			p.B.Link(p.Bucket).Cut(v.UUID)
			time.AfterFunc(5*time.Second, p.B.Link(p.Bucket).Heal)
			p.Promote(p.B, api.PromoteSite{})
			p.Promote(p.B, api.PromoteSite{})
			time.Sleep(20 * time.Minute) // beyond the next countdown
			for name, id := range ids {
				if all, err := p.B.Client().Snapshots(ctx, id); !slices.ContainsFunc(all, func(s api.Snapshot) bool { return s.Name == "s" }) {
					t.Errorf("level %d: volume %s has lost its snapshot: %v", level, name, err)
				}
			}
		})
	}
}

func TestImportNamesAScheduledVolumeOnce(t *testing.T) {
	RunPair(t, SiteOptions{}, func(t *testing.T, p *SitePair) {
		ctx := t.Context()
		NoError(t, ErrorOf(p.A.Client().CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "auto", Volumes: []string{"v"}, EverySeconds: 3600, Keep: 2}})))
		export, err := p.A.Client().ExportConfig(ctx, api.ExportConfig{})
		NoError(t, err)
		if out, err := p.B.Client().ImportConfig(ctx, api.ImportConfig{Export: export, SkipMissing: true}); err != nil || len(out.Warnings) != 1 {
			t.Errorf("%q, %v", out.Warnings, err)
		}
	})
}

func TestLostWritesMoveWithTheSite(t *testing.T) {
	RunPair(t, SiteOptions{}, func(t *testing.T, p *SitePair) {
		NoError(t, ErrorOf(p.A.Client().ChangeVolume(t.Context(), "v", api.ChangeVolume{Ack: new("memory")})))
		p.Disk.MustFill('b')
		p.A.Crash()
		NoError(t, p.A.Start())
		p.WantProblem(p.A, api.ProblemWritesLost, true)
		if p.SwitchOver(p.A, p.B).Lossless {
			t.Error("the promotion hides the earlier loss")
		}
		NoError(t, p.B.Client().AcknowledgeProblem(t.Context(), "writes_lost", api.AcknowledgeProblem{}))
		if out := p.SwitchOver(p.B, p.A); !out.Lossless {
			t.Errorf("an acknowledged loss has come back: %+v", out)
		}
	})
}

func TestFormerSiteNamesTheBucketOfThePromotion(t *testing.T) {
	RunPair(t, SharedKey, func(t *testing.T, p *SitePair) {
		NoError(t, ErrorOf(p.A.Client().AddMirror(t.Context(), api.AddMirror{Name: "m", URL: p.NewBucket("second").URL})))
		time.Sleep(10 * time.Second)
		p.A.Crash()
		p.Promote(p.B, api.PromoteSite{})
		NoError(t, p.A.Start())
		time.Sleep(10 * time.Second)
		if s, err := p.A.Client().Standby(t.Context()); s.TakenOverIn != p.Bucket.URL {
			t.Errorf("%+v, %v", s, err)
		}
	})
}
