package sites

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// mirrorAndStranger returns a site with volumes v0 and v1 that hold 'a', an unrelated site, and the
// link of each to the first one's mirror.
func mirrorAndStranger(t *testing.T) (site, stranger *SimSite, own, foreign *SiteLink) {
	site, stranger = NewSimSite(t, objectstore.NewMem()), NewSimSite(t, objectstore.NewMem())
	own = LinkTo(t, objectstore.NewMem())
	for _, name := range []string{"v0", "v1"} {
		CreateVolume(t, site.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20, BlockSize: 4096, Encrypt: true})
		site.Write(name, 'a')
	}
	NoError(t, ErrorOf(site.CreateSnapshot(t.Context(), "v0", api.CreateSnapshot{Name: "s"})))
	NoError(t, ErrorOf(site.AddMirror(t.Context(), api.AddMirror{Name: "far", URL: own.URL(), ChangeMirror: api.ChangeMirror{DeleteAfterSeconds: new(60.0)}})))
	NoError(t, ErrorOf(site.WaitMirror(t.Context(), "far", api.WaitMirror{})))
	return site, stranger, own, LinkTo(t, own.Bucket)
}

func TestMirrorOfARunningSiteIsGuarded(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		_, stranger, own, foreign := mirrorAndStranger(t)
		ctx, restore, add := t.Context(), api.RestoreVolume{From: foreign.URL(), Volume: "v0"}, api.AddMirror{Name: "m", URL: foreign.URL()}
		CreateVolume(t, stranger.Node, api.CreateVolume{Name: "own", SizeBytes: 1 << 20, BlockSize: 4096, Target: IQN})
		NoError(t, ErrorOf(stranger.MapLUN(ctx, IQN, api.MapLUN{Volume: "v0@s", From: foreign.URL()})))
		if time.Sleep(time.Minute); foreign.Changes.Load() > 0 {
			t.Errorf("a drill has made %d changes in the mirror", foreign.Changes.Load())
		}
		WantCode(t, ErrorOf(stranger.RestoreVolume(ctx, restore)), api.CodeConflict, "still running")
		WantCode(t, ErrorOf(stranger.AddMirror(ctx, add)), api.CodeConflict, "a running site")
		add.Force = true
		NoError(t, ErrorOf(stranger.AddMirror(ctx, add)))
		NoError(t, stranger.RemoveMirror(ctx, "m"))
		time.Sleep(time.Minute)

		own.BeforePut(func(string) error { return objectstore.ErrTransient }) // the site is lost
		NoError(t, ErrorOf(stranger.RestoreVolume(ctx, restore)))
		stranger.Holds("v0", 'a')
		began := time.Now()
		NoError(t, ErrorOf(stranger.RestoreVolume(ctx, api.RestoreVolume{From: foreign.URL(), Volume: "v1"})))
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("the second restore has waited for a heartbeat too: %s of simulated time", took)
		}
	})
}

func TestSwitchLeavesOnlyADivergedVolumeBehind(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		site, stranger, own, foreign := mirrorAndStranger(t)
		ctx := t.Context()
		NoError(t, ErrorOf(stranger.RestoreVolume(ctx, api.RestoreVolume{From: foreign.URL(), Volume: "v1", Force: true})))
		stranger.Write("v1", 'x')
		if time.Sleep(70 * time.Second); ProblemOf(t, site.Node, api.ProblemMirrorDiverged) == nil {
			t.Error("the divergence of an idle volume is not reported")
		}
		for range 2 {
			WantCode(t, ErrorOf(site.SwitchToMirror(ctx, "far", api.SwitchToMirror{})), api.CodeConflict, "the other volumes were switched")
		}
		if v0, v1 := site.Named("v0").Entry().Bucket, site.Named("v1").Entry().Bucket; v0 != own.URL() || v1 != site.Link.URL() {
			t.Errorf("v0 is in %s, and v1 in %s", v0, v1)
		}
		site.Holds("v1", 'a')
		stranger.Write("v1", 'y')
		NoError(t, stranger.Drain(ctx))
		if p := ProblemOf(t, site.Node, api.ProblemWeakPolicy); p == nil || !strings.Contains(p.Summary, "one copy") {
			t.Errorf("notice: %+v", p)
		}
	})
}

func TestRestoreFromTheMirrorWithholdsThePurge(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		site, stranger, own, foreign := mirrorAndStranger(t)
		ctx := t.Context()
		NoError(t, ErrorOf(site.CloneVolume(ctx, "v0", api.CloneVolume{Name: "c"})))
		NoError(t, ErrorOf(site.WaitMirror(ctx, "far", api.WaitMirror{})))
		for _, name := range []string{"c", "v0", "v1"} {
			NoError(t, site.DeleteVolume(ctx, name, api.DeleteVolume{Purge: true}))
		}
		NoError(t, ErrorOf(site.RestoreVolume(ctx, api.RestoreVolume{From: own.URL(), Volume: "c"})))
		NoError(t, ErrorOf(stranger.RestoreVolume(ctx, api.RestoreVolume{From: foreign.URL(), Volume: "v1", Force: true})))
		time.Sleep(3 * time.Minute)
		site.Holds("c", 'a')
		stranger.Holds("v1", 'a')
		if p := ProblemOf(t, site.Node, api.ProblemPurgeWithheld); p == nil || !strings.Contains(p.Summary, "1 purged volume") {
			t.Errorf("notice: %+v", p)
		}
	})
}

func TestFormerSiteMakesNoClaimOfItsMirror(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		site, _, own, _ := mirrorAndStranger(t)
		ctx := t.Context()
		NoError(t, ErrorOf(site.PublishSite(ctx, api.PublishSite{})))
		NoError(t, ErrorOf(site.HandOverSite(ctx, api.HandOverSite{})))
		time.Sleep(5 * time.Second)
		own.Changes.Store(0)
		time.Sleep(time.Minute)
		if all, err := site.Mirrors(ctx); err != nil || all[0].State != api.MirrorInactive || own.Changes.Load() > 0 {
			t.Errorf("%+v, %v, after %d changes", all, err, own.Changes.Load())
		}
		WantCode(t, ErrorOf(site.WaitMirror(ctx, "far", api.WaitMirror{})), api.CodeConflict, "standby")
		site.Promote()
		site.Write("v0", 'b')
		NoError(t, ErrorOf(site.WaitMirror(ctx, "far", api.WaitMirror{TimeoutSeconds: 60})))
	})
}

func TestRepointClearsTheMarkOfAnUnfinishedCopy(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		site, stranger, own, foreign := mirrorAndStranger(t)
		ctx, id := t.Context(), site.Named("v0").ID.String()
		NoError(t, site.RemoveMirror(ctx, "far"))
		NoError(t, own.Delete(ctx, "complete/"+id))
		NoError(t, own.PutIfAbsent(ctx, "incomplete/"+id+".mirror", []byte("in progress")))
		NoError(t, ErrorOf(site.RepointBucket(ctx, api.RepointBucket{From: site.Link.URL(), To: own.URL()})))
		NoError(t, ErrorOf(stranger.RestoreVolume(ctx, api.RestoreVolume{From: foreign.URL(), Volume: "v0"})))
		stranger.Holds("v0", 'a')
	})
}

func TestRepointRefusesALogThatGoesOnPastTheFork(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		site, stranger, _, foreign := mirrorAndStranger(t)
		ctx := t.Context()
		NoError(t, ErrorOf(stranger.RestoreVolume(ctx, api.RestoreVolume{From: foreign.URL(), Volume: "v1", Force: true})))
		for _, s := range []*SimSite{site, site, stranger} {
			s.Write("v1", 'b')
			NoError(t, s.Drain(ctx))
		}
		NoError(t, ErrorOf(stranger.Named("v1").Engine().Collect(ctx, cache.CollectOptions{})))
		first := LinkTo(t, site.Link.Bucket)
		WantCode(t, ErrorOf(stranger.RepointBucket(ctx, api.RepointBucket{From: foreign.URL(), To: first.URL(), Force: true})), api.CodeConflict, "different history")
		NoError(t, site.Named("v1").Engine().CheckOwner(ctx))
	})
}

func TestSecondPublisherIsRefusedWithoutAHeartbeat(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		site, stranger, _, foreign := mirrorAndStranger(t)
		for _, s := range []*SimSite{site, stranger} {
			NoError(t, ErrorOf(s.PublishSite(t.Context(), api.PublishSite{})))
		}
		StopNode(t, site.Node)
		WantCode(t, ErrorOf(stranger.AddMirror(t.Context(), api.AddMirror{Name: "m", URL: foreign.URL()})), api.CodeConflict, "publishes")
	})
}

func TestFollowGivesUpNothingForAnUnfinishedCopy(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		former, standby := SimPair(t, 1)
		NoError(t, ErrorOf(standby.PromoteSite(t.Context(), api.PromoteSite{Force: true})))
		mark := "incomplete/" + former.Named("v0").ID.String()
		NoError(t, former.Link.PutIfAbsent(t.Context(), mark, []byte("x")))
		WantCode(t, former.Follow(false), api.CodeConflict, "not finished")
		NoError(t, former.Link.Delete(t.Context(), mark))
		NoError(t, former.Follow(false))
	})
}

func TestLostEndOfAnImportIsFoundAndRepaired(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		site, _, own, _ := mirrorAndStranger(t)
		ctx := t.Context()
		for _, b := range []objectstore.Bucket{site.Link, own} {
			NoError(t, volumelog.PutDisk(ctx, b, site.Named("v0").ID, volumelog.Disk{Incomplete: true}))
		}
		NoError(t, ErrorOf(site.PublishSite(ctx, api.PublishSite{})))
		WantCode(t, ErrorOf(site.HandOverSite(ctx, api.HandOverSite{})), api.CodeConflict, "import's end")
		WantCode(t, ErrorOf(site.WaitMirror(ctx, "far", api.WaitMirror{})), api.CodeConflict, "import's end")
		NoError(t, ErrorOf(site.VerifyVolume(ctx, "v0")))
		NoError(t, ErrorOf(site.WaitMirror(ctx, "far", api.WaitMirror{})))
	})
}

func TestClusterKeepsTheMirrorOfItsFounder(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		ctx, bucket := w.T.Context(), w.NewBucket("first")
		var both WorldSite
		for _, name := range []string{"founder", "joiner"} {
			s := w.NewSite(name, SiteOptions{Bucket: bucket})
			NoError(w.T, ErrorOf(s.Client().AddMirror(ctx, api.AddMirror{Name: name, URL: w.NewBucket(name).URL})))
			both.Nodes = append(both.Nodes, s.Nodes[0])
		}
		NoError(w.T, both.Form(ctx))
		time.Sleep(20 * time.Second)
		if all, err := both.Nodes[1].Client.Mirrors(ctx); len(all) != 1 || all[0].Name != "founder" {
			w.T.Errorf("%+v, %v", all, err)
		}
	})
}

func TestSwitchWithoutVolumesNeedsTheMirror(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		ctx, site, far := t.Context(), NewSimSite(t, objectstore.NewMem()), LinkTo(t, objectstore.NewMem())
		NoError(t, ErrorOf(site.AddMirror(ctx, api.AddMirror{Name: "far", URL: far.URL()})))
		far.Cut("")
		WantCode(t, ErrorOf(site.SwitchToMirror(ctx, "far", api.SwitchToMirror{})), api.CodeUnavailable, "nothing was switched")
		far.Heal()
		NoError(t, ErrorOf(site.SwitchToMirror(ctx, "far", api.SwitchToMirror{})))
		far.Cut("")
		CreateVolume(t, site.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096})
		site.Restart()
	})
}
