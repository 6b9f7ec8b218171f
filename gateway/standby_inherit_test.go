package gateway

import (
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/admin"
)

func TestPromotionBringsLUNHistories(t *testing.T) {
	runPair(t, siteOptions{}, func(t *testing.T, p *sitePair) {
		noError(t, p.a.client().UnmapLUN(t.Context(), iqn, 0))
		noError(t, errorOf(p.a.client().CreateVolume(t.Context(), api.CreateVolume{Name: "successor", SizeBytes: 1 << 20, BlockSize: 4096, Target: iqn, LUN: new(0)})))
		p.switchOver(p.a, p.b)
		noError(t, p.disk.session.reconnect(p.b.nodes[0]))
		if p.disk.write(0, make([]byte, 4096), true) == nil {
			t.Fatal("a write for v went to its successor")
		}
		noError(t, errorOf(p.disk.session.attach(0)))
		p.disk.mustFill('b')
		p.switchOver(p.b, p.a)
		p.disk.mustHoldAt(p.a.nodes[0], 'b')
	})
}

func (p *sitePair) token(s *worldSite, name string) (validAt func(*worldSite) bool) {
	token, err := s.client().CreateAccessToken(p.t.Context(), api.CreateAccessToken{Name: name, Role: api.RoleOperator})
	noError(p.t, err)
	return func(s *worldSite) bool {
		_, ok := admin.Authenticate(s.nodes[0].gateway().service, token.Secret, "")
		return ok
	}
}

func TestPromotionBringsTokensAndMirrors(t *testing.T) {
	runPair(t, sharedKey, func(t *testing.T, p *sitePair) {
		ctx, far := t.Context(), p.newBucket("far")
		driver, namesake, leaked := p.token(p.a, "driver"), p.token(p.b, "driver"), p.token(p.a, "leaked")
		noError(t, errorOf(p.a.client().AddMirror(ctx, api.AddMirror{Name: "far", URL: far.url})))
		if p.switchOver(p.a, p.b); !driver(p.b) || !namesake(p.b) || !leaked(p.b) {
			t.Fatal("a token is invalid after the promotion")
		}
		p.disk.mustHoldAt(p.b.nodes[0], 'a')
		p.disk.mustFill('b')
		noError(t, p.b.client().Drain(ctx))
		noError(t, errorOf(p.b.client().WaitMirror(ctx, "far", api.WaitMirror{})))
		copied := p.newBucket("copy")
		copied.rollBack(far.backup())

		noError(t, p.b.client().RevokeAccessToken(ctx, "leaked"))
		own := p.token(p.a, "own")
		if p.switchOver(p.b, p.a); !driver(p.a) || !own(p.a) || leaked(p.a) {
			t.Errorf("after the way back: %+v", p.a.nodes[0].gateway().catalog.State().Tokens)
		}
		if all, err := p.a.client().Mirrors(ctx); err != nil || len(all) != 1 {
			t.Errorf("%+v, %v", all, err)
		}
		c := p.newSite("c", p.b.options)
		noError(t, errorOf(c.client().RestoreVolume(ctx, api.RestoreVolume{From: copied.url, Volume: "v", Force: true})))
		p.mapAt(c).mustHoldAt(c.nodes[0], 'b')
	})
}

func TestMirrorThatIsLeftBehindIsAProblem(t *testing.T) {
	for _, o := range []siteOptions{{}, {level: 4, keys: sharedKey.keys}} {
		runPair(t, o, func(t *testing.T, p *sitePair) {
			ctx, driver := t.Context(), p.token(p.a, "driver")
			noError(t, errorOf(p.a.client().AddMirror(ctx, api.AddMirror{Name: "far", URL: p.newBucket("far").url})))
			time.Sleep(15 * time.Second)
			p.wantProblem(p.b, api.ProblemStandbyNotReady, true)
			if wantText(t, p.switchOver(p.a, p.b).Warnings, "API tokens"); driver(p.b) {
				t.Error("the token was published")
			}
			p.b.crash()
			noError(t, p.b.start())
			if p.wantProblem(p.b, api.ProblemMirrorBehind, true); o.level == 4 {
				noError(t, errorOf(p.b.client().PublishSite(ctx, api.PublishSite{})))
			} else {
				noError(t, errorOf(p.b.client().AddMirror(ctx, api.AddMirror{Name: "new", URL: p.newBucket("new").url})))
			}
			p.wantProblem(p.b, api.ProblemMirrorBehind, false)
		})
	}
}

// Volume v is slow to restore, so housekeeping sees the deleted volumes long before the import.
func TestPromotionBringsHolds(t *testing.T) {
	for _, level := range []int{0, 4} {
		runPair(t, siteOptions{level: level}, func(t *testing.T, p *sitePair) {
			ctx, a, ids := t.Context(), p.a.client(), map[string]string{}
			for _, name := range []string{"mapped", "protected", "retained"} {
				v, err := a.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 1 << 20})
				noError(t, err)
				ids[name] = v.UUID
				noError(t, errorOf(a.CreateSnapshot(ctx, name, api.CreateSnapshot{Name: "s"})))
				noError(t, a.DeleteVolume(ctx, name, purgeAfter(time.Minute)))
			}
			noError(t, errorOf(a.MapLUN(ctx, iqn, api.MapLUN{Volume: ids["mapped"] + "@s"})))
			noError(t, errorOf(a.ProtectVolume(ctx, ids["protected"])))
			noError(t, errorOf(a.ChangeSnapshot(ctx, ids["retained"], "s", api.ChangeSnapshot{Retain: new(true)})))
			v, err := a.Volume(ctx, "v")
			noError(t, err)
			time.Sleep(2 * time.Minute)
			noError(t, p.handOver(p.a))
			p.b.link(p.bucket).cut(v.UUID)
			time.AfterFunc(5*time.Second, p.b.link(p.bucket).heal)
			p.promote(p.b, api.PromoteSite{})
			p.promote(p.b, api.PromoteSite{})
			time.Sleep(20 * time.Minute) // beyond the next countdown
			for name, id := range ids {
				if all, err := p.b.client().Snapshots(ctx, id); !slices.ContainsFunc(all, func(s api.Snapshot) bool { return s.Name == "s" }) {
					t.Errorf("level %d: volume %s has lost its snapshot: %v", level, name, err)
				}
			}
		})
	}
}

func TestImportNamesAScheduledVolumeOnce(t *testing.T) {
	runPair(t, siteOptions{}, func(t *testing.T, p *sitePair) {
		ctx := t.Context()
		noError(t, errorOf(p.a.client().CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "auto", Volumes: []string{"v"}, EverySeconds: 3600, Keep: 2}})))
		export, err := p.a.client().ExportConfig(ctx, api.ExportConfig{})
		noError(t, err)
		if out, err := p.b.client().ImportConfig(ctx, api.ImportConfig{Export: export, SkipMissing: true}); err != nil || len(out.Warnings) != 1 {
			t.Errorf("%q, %v", out.Warnings, err)
		}
	})
}

func TestLostWritesMoveWithTheSite(t *testing.T) {
	runPair(t, siteOptions{}, func(t *testing.T, p *sitePair) {
		noError(t, errorOf(p.a.client().ChangeVolume(t.Context(), "v", api.ChangeVolume{Ack: new("memory")})))
		p.disk.mustFill('b')
		p.a.crash()
		noError(t, p.a.start())
		p.wantProblem(p.a, api.ProblemWritesLost, true)
		if p.switchOver(p.a, p.b).Lossless {
			t.Error("the promotion hides the earlier loss")
		}
		noError(t, p.b.client().AcknowledgeProblem(t.Context(), "writes_lost", api.AcknowledgeProblem{}))
		if out := p.switchOver(p.b, p.a); !out.Lossless {
			t.Errorf("an acknowledged loss has come back: %+v", out)
		}
	})
}

func TestFormerSiteNamesTheBucketOfThePromotion(t *testing.T) {
	runPair(t, sharedKey, func(t *testing.T, p *sitePair) {
		noError(t, errorOf(p.a.client().AddMirror(t.Context(), api.AddMirror{Name: "m", URL: p.newBucket("second").url})))
		time.Sleep(10 * time.Second)
		p.a.crash()
		p.promote(p.b, api.PromoteSite{})
		noError(t, p.a.start())
		time.Sleep(10 * time.Second)
		if s, err := p.a.client().Standby(t.Context()); s.TakenOverIn != p.bucket.url {
			t.Errorf("%+v, %v", s, err)
		}
	})
}
