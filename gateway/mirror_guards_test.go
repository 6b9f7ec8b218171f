package gateway

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// mirrorAndStranger returns a site with volumes v0 and v1 that hold 'a', an unrelated site, and the
// link of each to the first one's mirror.
func mirrorAndStranger(t *testing.T) (site, stranger *simSite, own, foreign *siteLink) {
	site, stranger = newSimSite(t, objectstore.NewMem()), newSimSite(t, objectstore.NewMem())
	own = linkTo(t, objectstore.NewMem())
	for _, name := range []string{"v0", "v1"} {
		createVolume(t, site.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20, BlockSize: 4096, Encrypt: true})
		site.write(name, 'a')
	}
	noError(t, errorOf(site.CreateSnapshot(t.Context(), "v0", api.CreateSnapshot{Name: "s"})))
	noError(t, errorOf(site.AddMirror(t.Context(), api.AddMirror{Name: "far", URL: own.url, ChangeMirror: api.ChangeMirror{DeleteAfterSeconds: new(60.0)}})))
	noError(t, errorOf(site.WaitMirror(t.Context(), "far", api.WaitMirror{})))
	return site, stranger, own, linkTo(t, own.Bucket)
}

func TestMirrorOfARunningSiteIsGuarded(t *testing.T) {
	simulated(t, func(t *testing.T) {
		_, stranger, own, foreign := mirrorAndStranger(t)
		ctx, restore, add := t.Context(), api.RestoreVolume{From: foreign.url, Volume: "v0"}, api.AddMirror{Name: "m", URL: foreign.url}
		createVolume(t, stranger.Node, api.CreateVolume{Name: "own", SizeBytes: 1 << 20, BlockSize: 4096, Target: iqn})
		noError(t, errorOf(stranger.MapLUN(ctx, iqn, api.MapLUN{Volume: "v0@s", From: foreign.url})))
		if time.Sleep(time.Minute); foreign.changes.Load() > 0 {
			t.Errorf("a drill has made %d changes in the mirror", foreign.changes.Load())
		}
		wantCode(t, errorOf(stranger.RestoreVolume(ctx, restore)), api.CodeConflict, "still running")
		wantCode(t, errorOf(stranger.AddMirror(ctx, add)), api.CodeConflict, "a running site")
		add.Force = true
		noError(t, errorOf(stranger.AddMirror(ctx, add)))
		noError(t, stranger.RemoveMirror(ctx, "m"))
		time.Sleep(time.Minute)

		own.beforePut(func(string) error { return objectstore.ErrTransient }) // the site is lost
		noError(t, errorOf(stranger.RestoreVolume(ctx, restore)))
		stranger.holds("v0", 'a')
		began := time.Now()
		noError(t, errorOf(stranger.RestoreVolume(ctx, api.RestoreVolume{From: foreign.url, Volume: "v1"})))
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("the second restore has waited for a heartbeat too: %s of simulated time", took)
		}
	})
}

func TestSwitchLeavesOnlyADivergedVolumeBehind(t *testing.T) {
	simulated(t, func(t *testing.T) {
		site, stranger, own, foreign := mirrorAndStranger(t)
		ctx := t.Context()
		noError(t, errorOf(stranger.RestoreVolume(ctx, api.RestoreVolume{From: foreign.url, Volume: "v1", Force: true})))
		stranger.write("v1", 'x')
		if time.Sleep(70 * time.Second); problemOf(t, site.Node, api.ProblemMirrorDiverged) == nil {
			t.Error("the divergence of an idle volume is not reported")
		}
		for range 2 {
			wantCode(t, errorOf(site.SwitchToMirror(ctx, "far", api.SwitchToMirror{})), api.CodeConflict, "the other volumes were switched")
		}
		if v0, v1 := site.named("v0").Entry().Bucket, site.named("v1").Entry().Bucket; v0 != own.url || v1 != site.link.url {
			t.Errorf("v0 is in %s, and v1 in %s", v0, v1)
		}
		site.holds("v1", 'a')
		stranger.write("v1", 'y')
		noError(t, stranger.Drain(ctx))
		if p := problemOf(t, site.Node, api.ProblemWeakPolicy); p == nil || !strings.Contains(p.Summary, "one copy") {
			t.Errorf("notice: %+v", p)
		}
	})
}

func TestRestoreFromTheMirrorWithholdsThePurge(t *testing.T) {
	simulated(t, func(t *testing.T) {
		site, stranger, own, foreign := mirrorAndStranger(t)
		ctx := t.Context()
		noError(t, errorOf(site.CloneVolume(ctx, "v0", api.CloneVolume{Name: "c"})))
		noError(t, errorOf(site.WaitMirror(ctx, "far", api.WaitMirror{})))
		for _, name := range []string{"c", "v0", "v1"} {
			noError(t, site.DeleteVolume(ctx, name, api.DeleteVolume{Purge: true}))
		}
		noError(t, errorOf(site.RestoreVolume(ctx, api.RestoreVolume{From: own.url, Volume: "c"})))
		noError(t, errorOf(stranger.RestoreVolume(ctx, api.RestoreVolume{From: foreign.url, Volume: "v1", Force: true})))
		time.Sleep(3 * time.Minute)
		site.holds("c", 'a')
		stranger.holds("v1", 'a')
		if p := problemOf(t, site.Node, api.ProblemPurgeWithheld); p == nil || !strings.Contains(p.Summary, "1 purged volume") {
			t.Errorf("notice: %+v", p)
		}
	})
}

func TestFormerSiteMakesNoClaimOfItsMirror(t *testing.T) {
	simulated(t, func(t *testing.T) {
		site, _, own, _ := mirrorAndStranger(t)
		ctx := t.Context()
		noError(t, errorOf(site.PublishSite(ctx, api.PublishSite{})))
		noError(t, errorOf(site.HandOverSite(ctx, api.HandOverSite{})))
		time.Sleep(5 * time.Second)
		own.changes.Store(0)
		time.Sleep(time.Minute)
		if all, err := site.Mirrors(ctx); err != nil || all[0].State != api.MirrorInactive || own.changes.Load() > 0 {
			t.Errorf("%+v, %v, after %d changes", all, err, own.changes.Load())
		}
		wantCode(t, errorOf(site.WaitMirror(ctx, "far", api.WaitMirror{})), api.CodeConflict, "standby")
		site.promote()
		site.write("v0", 'b')
		noError(t, errorOf(site.WaitMirror(ctx, "far", api.WaitMirror{TimeoutSeconds: 60})))
	})
}

func TestRepointClearsTheMarkOfAnUnfinishedCopy(t *testing.T) {
	simulated(t, func(t *testing.T) {
		site, stranger, own, foreign := mirrorAndStranger(t)
		ctx, id := t.Context(), site.named("v0").ID.String()
		noError(t, site.RemoveMirror(ctx, "far"))
		noError(t, own.Delete(ctx, "complete/"+id))
		noError(t, own.PutIfAbsent(ctx, "incomplete/"+id+".mirror", []byte("in progress")))
		noError(t, errorOf(site.RepointBucket(ctx, api.RepointBucket{From: site.link.url, To: own.url})))
		noError(t, errorOf(stranger.RestoreVolume(ctx, api.RestoreVolume{From: foreign.url, Volume: "v0"})))
		stranger.holds("v0", 'a')
	})
}

func TestRepointRefusesALogThatGoesOnPastTheFork(t *testing.T) {
	simulated(t, func(t *testing.T) {
		site, stranger, _, foreign := mirrorAndStranger(t)
		ctx := t.Context()
		noError(t, errorOf(stranger.RestoreVolume(ctx, api.RestoreVolume{From: foreign.url, Volume: "v1", Force: true})))
		for _, s := range []*simSite{site, site, stranger} {
			s.write("v1", 'b')
			noError(t, s.Drain(ctx))
		}
		noError(t, errorOf(stranger.named("v1").Engine().Collect(ctx, cache.CollectOptions{})))
		first := linkTo(t, site.link.Bucket)
		wantCode(t, errorOf(stranger.RepointBucket(ctx, api.RepointBucket{From: foreign.url, To: first.url, Force: true})), api.CodeConflict, "different history")
		noError(t, site.named("v1").Engine().CheckOwner(ctx))
	})
}

func TestSecondPublisherIsRefusedWithoutAHeartbeat(t *testing.T) {
	simulated(t, func(t *testing.T) {
		site, stranger, _, foreign := mirrorAndStranger(t)
		for _, s := range []*simSite{site, stranger} {
			noError(t, errorOf(s.PublishSite(t.Context(), api.PublishSite{})))
		}
		stopNode(t, site.Node)
		wantCode(t, errorOf(stranger.AddMirror(t.Context(), api.AddMirror{Name: "m", URL: foreign.url})), api.CodeConflict, "publishes")
	})
}

func TestFollowGivesUpNothingForAnUnfinishedCopy(t *testing.T) {
	simulated(t, func(t *testing.T) {
		former, standby := simPair(t, 1)
		noError(t, errorOf(standby.PromoteSite(t.Context(), api.PromoteSite{Force: true})))
		mark := "incomplete/" + former.named("v0").ID.String()
		noError(t, former.link.PutIfAbsent(t.Context(), mark, []byte("x")))
		wantCode(t, former.follow(false), api.CodeConflict, "not finished")
		noError(t, former.link.Delete(t.Context(), mark))
		noError(t, former.follow(false))
	})
}

func TestLostEndOfAnImportIsFoundAndRepaired(t *testing.T) {
	simulated(t, func(t *testing.T) {
		site, _, own, _ := mirrorAndStranger(t)
		ctx := t.Context()
		for _, b := range []objectstore.Bucket{site.link, own} {
			noError(t, volumelog.PutDisk(ctx, b, site.named("v0").ID, volumelog.Disk{Incomplete: true}))
		}
		noError(t, errorOf(site.PublishSite(ctx, api.PublishSite{})))
		wantCode(t, errorOf(site.HandOverSite(ctx, api.HandOverSite{})), api.CodeConflict, "import's end")
		wantCode(t, errorOf(site.WaitMirror(ctx, "far", api.WaitMirror{})), api.CodeConflict, "import's end")
		noError(t, errorOf(site.VerifyVolume(ctx, "v0")))
		noError(t, errorOf(site.WaitMirror(ctx, "far", api.WaitMirror{})))
	})
}

func TestClusterKeepsTheMirrorOfItsFounder(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		ctx, bucket := w.t.Context(), w.newBucket("first")
		var both worldSite
		for _, name := range []string{"founder", "joiner"} {
			s := w.newSite(name, siteOptions{bucket: bucket})
			noError(w.t, errorOf(s.client().AddMirror(ctx, api.AddMirror{Name: name, URL: w.newBucket(name).url})))
			both.nodes = append(both.nodes, s.nodes[0])
		}
		noError(w.t, both.form(ctx))
		time.Sleep(20 * time.Second)
		if all, err := both.nodes[1].client.Mirrors(ctx); len(all) != 1 || all[0].Name != "founder" {
			w.t.Errorf("%+v, %v", all, err)
		}
	})
}

func TestSwitchWithoutVolumesNeedsTheMirror(t *testing.T) {
	simulated(t, func(t *testing.T) {
		ctx, site, far := t.Context(), newSimSite(t, objectstore.NewMem()), linkTo(t, objectstore.NewMem())
		noError(t, errorOf(site.AddMirror(ctx, api.AddMirror{Name: "far", URL: far.url})))
		far.cut("")
		wantCode(t, errorOf(site.SwitchToMirror(ctx, "far", api.SwitchToMirror{})), api.CodeUnavailable, "nothing was switched")
		far.heal()
		noError(t, errorOf(site.SwitchToMirror(ctx, "far", api.SwitchToMirror{})))
		far.cut("")
		createVolume(t, site.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096})
		site.restart()
	})
}
