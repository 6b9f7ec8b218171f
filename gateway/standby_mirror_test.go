package gateway

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// mirroredPair returns an active site with volumes v0 and v1 that hold 'a', its link to a mirror,
// and a standby that follows the mirror.
func mirroredPair(t *testing.T) (active *simSite, toMirror *siteLink, standby *simSite) {
	active, standby = newSimSite(t, objectstore.NewMem()), newSimSite(t, objectstore.NewMem())
	toMirror = linkTo(t, standby.link.Bucket)
	for _, name := range []string{"v0", "v1"} {
		createVolume(t, active.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20, BlockSize: 4096, Target: iqn, Encrypt: true})
		active.write(name, 'a')
	}
	noError(t, errorOf(active.AddMirror(t.Context(), api.AddMirror{Name: "far", URL: toMirror.url})))
	noError(t, errorOf(active.PublishSite(t.Context(), api.PublishSite{})))
	noError(t, standby.follow(false))
	time.Sleep(time.Minute)
	return active, toMirror, standby
}

// delayVolumes keeps the volumes' objects from a bucket, but not the site records.
func (l *siteLink) delayVolumes() {
	l.beforePut(func(key string) error {
		if strings.HasPrefix(key, "volumes/") {
			return objectstore.ErrTransient
		}
		return nil
	})
}

func TestPromotionInAMirrorDiverges(t *testing.T) {
	simulated(t, func(t *testing.T) {
		first, toMirror, second := mirroredPair(t)
		ctx := t.Context()
		toMirror.delayVolumes()
		first.write("v1", 'x')
		time.Sleep(30 * time.Second)
		if s := second.status(); s.MirrorOf != first.link.url || s.Unfenced == "" || s.Volumes[0].LossSeconds != 0 || s.Volumes[1].LossSeconds < 20 || s.Volumes[1].State != "current" {
			t.Fatalf("behind a slow mirror: %+v", s)
		}
		wantCode(t, errorOf(second.PromoteSite(ctx, api.PromoteSite{})), api.CodeConflict, "cannot fence")
		if p, err := second.PromoteSite(ctx, api.PromoteSite{Force: true}); err != nil || p.Lossless || !strings.Contains(strings.Join(p.Warnings, " "), "NOT fenced") {
			t.Fatalf("%+v, %v", p, err)
		}
		second.write("v1", 'y')
		toMirror.heal()
		time.Sleep(3 * time.Minute)
		first.holds("v1", 'x')
		if p := problemOf(t, first.Node, api.ProblemSiteTakenOver); p == nil || p.Bucket != toMirror.url || second.status().TakenOverIn != "" {
			t.Fatalf("the former site reports %+v, the new one %+v", p, second.status())
		}

		follow := api.FollowSite{URL: toMirror.url}
		wantCode(t, errorOf(first.FollowSite(ctx, follow)), api.CodeConflict, "volume v1 have diverged")
		follow.SetAside = true
		noError(t, errorOf(first.FollowSite(ctx, follow)))
		noError(t, errorOf(second.HandOverSite(ctx, api.HandOverSite{})))
		first.promote()
		first.holds("v0", 'a')
		first.holds("v1", 'y')
		noError(t, errorOf(first.SwitchToMirror(ctx, "far", api.SwitchToMirror{}))) // as the manual says
		first.holds("v1", 'y')

		third := newSimSite(t, first.link.Bucket) // the other history is whole
		noError(t, errorOf(third.RestoreVolume(ctx, api.RestoreVolume{From: third.link.url, Volume: "v1"})))
		third.holds("v1", 'x')
	})
}

func TestHandoverThroughAMirror(t *testing.T) {
	simulated(t, func(t *testing.T) {
		first, toMirror, second := mirroredPair(t)
		ctx, handover := t.Context(), api.HandOverSite{To: "far", TimeoutSeconds: 60}
		other := newSimSite(t, first.link.Bucket)
		noError(t, other.follow(false))
		toMirror.delayVolumes()
		first.write("v0", 'b')
		wantCode(t, errorOf(first.HandOverSite(ctx, handover)), api.CodeTimeout, "nothing was handed over")
		first.write("v1", 'c')
		time.AfterFunc(10*time.Second, func() { toMirror.heal() })
		noError(t, errorOf(first.HandOverSite(ctx, handover)))
		wantCode(t, errorOf(other.PromoteSite(ctx, api.PromoteSite{})), api.CodeConflict, "another standby")
		if p := second.promote(); !p.Lossless {
			t.Fatalf("%+v", p)
		}
		second.holds("v0", 'b')
		second.holds("v1", 'c')

		second.write("v0", 'd')
		noError(t, errorOf(second.HandOverSite(ctx, api.HandOverSite{})))
		first.promote()
		time.Sleep(3 * time.Minute)
		first.holds("v0", 'd')
		if s := first.status(); s.StandbyHealth != (api.StandbyHealth{}) || len(s.Buckets) != 1 {
			t.Fatalf("%+v", s)
		}
	})
}

func TestStandbyOfAReplacedBucketIsNotPromoted(t *testing.T) {
	for name, move := range map[string]func(*simSite, string) (api.Repointed, error){
		"switch": func(s *simSite, _ string) (api.Repointed, error) {
			return s.SwitchToMirror(s.t.Context(), "far", api.SwitchToMirror{})
		},
		"repoint": func(s *simSite, to string) (api.Repointed, error) {
			noError(s.t, s.RemoveMirror(s.t.Context(), "far"))
			return s.RepointBucket(s.t.Context(), api.RepointBucket{From: s.link.url, To: to})
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulated(t, func(t *testing.T) {
				first, toMirror, _ := mirroredPair(t)
				second := newSimSite(t, first.link.Bucket)
				noError(t, second.follow(false))
				if done, err := move(first, toMirror.url); err != nil || !strings.Contains(strings.Join(done.Warnings, " "), "standby follow") {
					t.Fatalf("%+v, %v", done, err)
				}
				first.write("v0", 'b')
				time.Sleep(30 * time.Second)
				if s := second.status(); !strings.Contains(s.Behind, api.ReadableURLs(toMirror.url)) {
					t.Fatalf("%+v", s)
				}
				wantCode(t, errorOf(second.PromoteSite(t.Context(), api.PromoteSite{})), api.CodeConflict, "outdated")
				for _, warns := range []bool{true, false} {
					s, err := second.FollowSite(t.Context(), api.FollowSite{URL: toMirror.url})
					if err != nil || strings.Contains(strings.Join(s.Warnings, " "), "no longer follows "+api.ReadableURLs(second.link.url)) != warns {
						t.Fatalf("%q, %v", s.Warnings, err)
					}
				}
				second.promote()
				second.holds("v0", 'b')
			})
		})
	}
}

func TestHandoverWithoutItsMirrorIsCorrected(t *testing.T) {
	simulated(t, func(t *testing.T) {
		first, _, second := mirroredPair(t)
		ctx, toMirror := t.Context(), api.HandOverSite{To: "far"}
		first.write("v0", 'b')
		if s, err := first.HandOverSite(ctx, api.HandOverSite{}); err != nil || !strings.Contains(strings.Join(s.Warnings, " "), "--to NAME") {
			t.Fatalf("%+v, %v", s, err)
		}
		wantCode(t, errorOf(first.HandOverSite(ctx, toMirror)), api.CodeConflict, "not to mirror far")
		first.promote()
		for range 2 {
			if s, err := first.HandOverSite(ctx, toMirror); err != nil || len(s.Warnings) > 0 {
				t.Fatalf("%+v, %v", s, err)
			}
		}
		if p := second.promote(); !p.Lossless {
			t.Fatalf("%+v", p)
		}
		second.holds("v0", 'b')
	})
}

// The records are rewritten while one volume has left the old bucket and the other has not.
func TestSwitchLeavesWholeRecords(t *testing.T) {
	simulated(t, func(t *testing.T) {
		first, toMirror, _ := mirroredPair(t)
		ctx := t.Context()
		read := func(l *siteLink) *standby.Site {
			site, err := standby.Read(ctx, l.Bucket, &first.keys)
			noError(t, err)
			return site
		}
		step := api.RepointStep{RepointBucket: api.RepointBucket{From: first.link.url, To: toMirror.url}, Step: "switch", Mirror: true}
		noError(t, errorOf(first.RepointStep(ctx, first.named("v0").ID.String(), step)))
		noError(t, errorOf(first.PublishSite(ctx, api.PublishSite{})))
		if old, mirror := read(first.link), read(toMirror); len(old.Volumes) != 1 || len(mirror.Volumes) != 2 || mirror.Unfenced() == "" {
			t.Errorf("during the switch, the old bucket has %+v, and the mirror %+v", old, mirror)
		}
		noError(t, errorOf(first.SwitchToMirror(ctx, "far", api.SwitchToMirror{})))
		time.Sleep(time.Minute)
		if old, mirror := read(first.link), read(toMirror); len(old.Volumes) != 2 || old.MovedTo != toMirror.url || len(mirror.Volumes) != 2 || mirror.Unfenced() != "" {
			t.Errorf("after the switch, the old bucket has %+v, and the mirror %+v", old, mirror)
		}
	})
}

func TestStandbyOfARemovedMirrorIsOutdated(t *testing.T) {
	simulated(t, func(t *testing.T) {
		first, toMirror, second := mirroredPair(t)
		ctx := t.Context()
		noError(t, first.RemoveMirror(ctx, "far"))
		time.Sleep(15 * time.Second)
		if s := second.status(); !strings.Contains(s.Behind, "removed this mirror") || s.Volumes[0].ReportAgeSeconds != nil || problemOf(t, second.Node, api.ProblemStandbyBehind) == nil {
			t.Fatalf("%+v", s)
		}
		wantCode(t, errorOf(second.PromoteSite(ctx, api.PromoteSite{})), api.CodeConflict, "outdated")
		noError(t, errorOf(first.AddMirror(ctx, api.AddMirror{Name: "again", URL: toMirror.url})))
		time.Sleep(time.Minute)
		if s := second.status(); s.Behind != "" {
			t.Fatalf("after the mirror was added again: %+v", s)
		}
		if p, err := second.PromoteSite(ctx, api.PromoteSite{Force: true}); err != nil || !strings.Contains(strings.Join(p.Warnings, " "), "had mirror again, but this site has no mirror") {
			t.Fatalf("%+v, %v", p, err)
		}
	})
}

// The former site returns after a promotion in its mirror, and opens new epochs in its own bucket.
func TestOnlyChangedVolumesDiverge(t *testing.T) {
	testtier.SlowUnderRace(t)
	simulated(t, func(t *testing.T) {
		first, toMirror, second := mirroredPair(t)
		ctx := t.Context()
		changes := map[string]func(name string){
			"written": func(name string) { first.write(name, 'x') },
			"grown": func(name string) {
				noError(t, errorOf(first.ChangeVolume(ctx, name, api.ChangeVolume{SizeBytes: new(int64(2 << 20))})))
			},
			"snapped": func(name string) { noError(t, errorOf(first.CreateSnapshot(ctx, name, api.CreateSnapshot{Name: "t"}))) },
			"pruned":  func(name string) { noError(t, first.named(name).Engine().DeleteSnapshot(ctx, "s")) },
		}
		want := []string{}
		for kind := range changes {
			want = append(want, kind+"-before", kind+"-uploaded", kind+"-after")
		}
		for _, name := range append([]string{"idle"}, want...) {
			createVolume(t, first.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20, BlockSize: 4096})
			first.write(name, 'a')
			noError(t, errorOf(first.CreateSnapshot(ctx, name, api.CreateSnapshot{Name: "s"})))
		}
		createVolume(t, first.Node, api.CreateVolume{Name: "empty", SizeBytes: 1 << 20})
		time.Sleep(time.Minute)
		toMirror.delayVolumes()
		for kind, change := range changes {
			change(kind + "-before")
		}
		stopNode(t, first.Node)
		noError(t, errorOf(second.PromoteSite(ctx, api.PromoteSite{Force: true})))
		toMirror.heal()
		first.restart()
		for range 3 {
			time.Sleep(time.Minute)
			first.restart()
		}
		for kind, change := range changes { // in an epoch above that of the promotion
			change(kind + "-uploaded")
		}
		time.Sleep(20 * time.Minute)
		for kind, change := range changes {
			change(kind + "-after")
		}
		s, err := first.FollowSite(ctx, api.FollowSite{URL: toMirror.url, SetAside: true})
		noError(t, err)
		var got []string
		for _, text := range s.Warnings {
			if name, _, found := strings.Cut(strings.TrimPrefix(text, "volume "), " had diverged"); found {
				got = append(got, name)
			}
		}
		if slices.Sort(want); !slices.Equal(got, want) {
			t.Errorf("diverged: %q, want %q", got, want)
		}
	})
}

// After a switch-over through a mirror and back, new volumes still go to the first bucket.
func TestNoVolumeIsLeftOutOfAMirrorThatIsAHome(t *testing.T) {
	simulated(t, func(t *testing.T) {
		first, _, second := mirroredPair(t)
		noError(t, errorOf(first.HandOverSite(t.Context(), api.HandOverSite{To: "far"})))
		second.promote()
		noError(t, errorOf(second.HandOverSite(t.Context(), api.HandOverSite{})))
		first.promote()
		createVolume(t, first.Node, api.CreateVolume{Name: "new", SizeBytes: 1 << 20})
		time.Sleep(time.Minute)
		if active, standby := first.status(), second.status(); len(active.Buckets) != 2 || len(active.Warnings) > 0 || standby.TotalVolumes != 3 {
			t.Errorf("%+v\n%+v", active, standby)
		}
	})
}

func TestRestartOfAClusterIsNoDivergence(t *testing.T) {
	testtier.SlowUnderRace(t)
	inSimulatedTime(t, func(t *testing.T) {
		ctx, mirror := t.Context(), "file://"+t.TempDir()
		nodes, _ := startCluster(t, 3)
		cluster, single := newPlatform(t, nodes...), startNode(t, testConfig(t))
		names := []string{"a", "b", "c", "d"}
		for _, name := range names {
			cluster.create(name)
			cluster.fill(name, 1)
		}
		cluster.ok(errorOf(cluster.first.AddMirror(ctx, api.AddMirror{Name: "far", URL: mirror})))
		cluster.ok(errorOf(cluster.first.WaitMirror(ctx, "far", api.WaitMirror{})))
		cluster.ok(errorOf(cluster.first.PublishSite(ctx, api.PublishSite{})))
		noError(t, errorOf(single.FollowSite(ctx, api.FollowSite{URL: mirror})))
		if p, err := single.PromoteSite(ctx, api.PromoteSite{Force: true}); err != nil || p.Failed > 0 || len(p.Volumes) != len(names) {
			t.Fatalf("%+v, %v", p, err)
		}
		cluster.fill("c", 2) // the restart's objects follow these changes in the log
		cluster.ok(errorOf(cluster.first.CreateSnapshot(ctx, "d", api.CreateSnapshot{Name: "s"})))
		for _, name := range names {
			_, v := served(t, name, nodes...)
			noError(t, v.Engine().Wait(ctx, cache.Object))
		}
		var all sync.WaitGroup
		for _, n := range nodes {
			all.Go(func() { _ = n.Stop(ctx) }) // the last one has no quorum
		}
		all.Wait()
		for i, n := range nodes {
			all.Go(func() { nodes[i] = startNode(t, n.cfg) })
		}
		all.Wait()
		for _, name := range names {
			_, v := served(t, name, nodes...)
			noError(t, v.Engine().Wait(ctx, cache.Object))
		}
		for _, n := range nodes {
			until(t, "the node is ready", func() bool { return n.member.Ready() == nil })
		}
		cluster = newPlatform(t, nodes...)
		cluster.fill("b", 2)
		wantCode(t, errorOf(cluster.first.FollowSite(ctx, api.FollowSite{URL: mirror})), api.CodeConflict, "of volumes b, c and d have diverged")
	})
}

// The steps of the manual after a promotion in a mirror leave every volume mirrored.
func TestMirroringResumesAfterAPromotionInAMirror(t *testing.T) {
	for name, created := range map[string][]string{"empty first bucket": nil, "new volume": {"new"}} {
		t.Run(name, func(t *testing.T) {
			simulated(t, func(t *testing.T) {
				first, _, second := mirroredPair(t)
				ctx := t.Context()
				noError(t, errorOf(first.HandOverSite(ctx, api.HandOverSite{To: "far"})))
				second.promote()
				noError(t, errorOf(second.HandOverSite(ctx, api.HandOverSite{})))
				first.promote()
				create := func(name string) {
					createVolume(t, first.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20, BlockSize: 4096, Encrypt: true})
					first.write(name, 'a')
				}
				for _, name := range created { // in the first bucket
					create(name)
				}

				noError(t, errorOf(first.SwitchToMirror(ctx, "far", api.SwitchToMirror{})))
				third := newSimSite(t, objectstore.NewMem())
				noError(t, errorOf(first.AddMirror(ctx, api.AddMirror{Name: "third", URL: third.link.url})))
				create("later")
				noError(t, errorOf(first.WaitMirror(ctx, "third", api.WaitMirror{})))
				time.Sleep(time.Minute)

				all := append([]string{"v0", "v1", "later"}, created...)
				for _, code := range []api.ProblemCode{api.ProblemMirrorBehind, api.ProblemWeakPolicy} {
					if p := problemOf(t, first.Node, code); p != nil {
						t.Errorf("%+v", p)
					}
				}
				if s := second.status(); s.TotalVolumes != len(all) || s.Behind != "" || s.Unfenced != "" {
					t.Errorf("the standby: %+v", s)
				}
				for _, name := range all {
					noError(t, errorOf(third.RestoreVolume(ctx, api.RestoreVolume{From: third.link.url, Volume: name, Force: true})))
					third.holds(name, 'a')
				}
			})
		})
	}
}

func TestStandbyOfAHalfMovedSiteIsRefused(t *testing.T) {
	simulated(t, func(t *testing.T) {
		first, toMirror, _ := mirroredPair(t)
		ctx, second := t.Context(), newSimSite(t, first.link.Bucket)
		noError(t, second.follow(false))
		step := api.RepointStep{RepointBucket: api.RepointBucket{From: first.link.url, To: toMirror.url}, Step: "switch", Mirror: true}
		noError(t, errorOf(first.RepointStep(ctx, first.named("v0").ID.String(), step)))
		time.Sleep(15 * time.Second)
		if problemOf(t, second.Node, api.ProblemStandbyBehind) == nil {
			t.Error("no problem is open")
		}
		wantCode(t, errorOf(second.PromoteSite(ctx, api.PromoteSite{})), api.CodeConflict, "1 volume in other buckets")
		if p, err := second.PromoteSite(ctx, api.PromoteSite{Force: true}); err != nil || len(p.Volumes) != 1 {
			t.Errorf("%+v, %v", p, err)
		}
	})
}

// After a restart without its bucket, the active site cannot tell what the mirror lacks.
func TestLossIsUnknownUntilTheMirrorIsCompared(t *testing.T) {
	simulated(t, func(t *testing.T) {
		first, toMirror, second := mirroredPair(t)
		toMirror.delayVolumes()
		first.write("v0", 'b')
		uploaded(t, first.Node, "v0")
		noError(t, first.link.Bucket.Close())
		first.restart()
		time.Sleep(30 * time.Second)
		if v := second.status().Volumes[0]; v.ReportAgeSeconds != nil {
			t.Errorf("the loss counts as known: %+v", v)
		}
	})
}
