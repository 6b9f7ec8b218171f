package sites

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/standby"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// mirroredPair returns an active site with volumes v0 and v1 that hold 'a', its link to a mirror,
// and a standby that follows the mirror.
func mirroredPair(t *testing.T) (active *SimSite, toMirror *SiteLink, standby *SimSite) {
	active, standby = NewSimSite(t, objectstore.NewMem()), NewSimSite(t, objectstore.NewMem())
	toMirror = LinkTo(t, standby.Link.Bucket)
	for _, name := range []string{"v0", "v1"} {
		CreateVolume(t, active.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20, BlockSize: 4096, Target: IQN, Encrypt: true})
		active.Write(name, 'a')
	}
	NoError(t, ErrorOf(active.AddMirror(t.Context(), api.AddMirror{Name: "far", URL: toMirror.URL()})))
	NoError(t, ErrorOf(active.PublishSite(t.Context(), api.PublishSite{})))
	NoError(t, standby.Follow(false))
	time.Sleep(time.Minute)
	return active, toMirror, standby
}

func TestPromotionInAMirrorDiverges(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		first, toMirror, second := mirroredPair(t)
		ctx := t.Context()
		toMirror.DelayVolumes()
		first.Write("v1", 'x')
		time.Sleep(30 * time.Second)
		if s := second.StandbyStatus(); s.MirrorOf != first.Link.URL() || s.Unfenced == "" || s.Volumes[0].LossSeconds != 0 || s.Volumes[1].LossSeconds < 20 || s.Volumes[1].State != "current" {
			t.Fatalf("behind a slow mirror: %+v", s)
		}
		WantCode(t, ErrorOf(second.PromoteSite(ctx, api.PromoteSite{})), api.CodeConflict, "cannot fence")
		if p, err := second.PromoteSite(ctx, api.PromoteSite{Force: true}); err != nil || p.Lossless || !strings.Contains(strings.Join(p.Warnings, " "), "NOT fenced") {
			t.Fatalf("%+v, %v", p, err)
		}
		second.Write("v1", 'y')
		toMirror.Heal()
		time.Sleep(3 * time.Minute)
		first.Holds("v1", 'x')
		if p := ProblemOf(t, first.Node, api.ProblemSiteTakenOver); p == nil || p.Bucket != toMirror.URL() || second.StandbyStatus().TakenOverIn != "" {
			t.Fatalf("the former site reports %+v, the new one %+v", p, second.StandbyStatus())
		}

		follow := api.FollowSite{URL: toMirror.URL()}
		WantCode(t, ErrorOf(first.FollowSite(ctx, follow)), api.CodeConflict, "volume v1 have diverged")
		follow.SetAside = true
		NoError(t, ErrorOf(first.FollowSite(ctx, follow)))
		NoError(t, ErrorOf(second.HandOverSite(ctx, api.HandOverSite{})))
		first.Promote()
		first.Holds("v0", 'a')
		first.Holds("v1", 'y')
		NoError(t, ErrorOf(first.SwitchToMirror(ctx, "far", api.SwitchToMirror{}))) // as the manual says
		first.Holds("v1", 'y')

		third := NewSimSite(t, first.Link.Bucket) // the other history is whole
		NoError(t, ErrorOf(third.RestoreVolume(ctx, api.RestoreVolume{From: third.Link.URL(), Volume: "v1"})))
		third.Holds("v1", 'x')
	})
}

func TestHandoverThroughAMirror(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		first, toMirror, second := mirroredPair(t)
		ctx, handover := t.Context(), api.HandOverSite{To: "far", TimeoutSeconds: 60}
		other := NewSimSite(t, first.Link.Bucket)
		NoError(t, other.Follow(false))
		toMirror.DelayVolumes()
		first.Write("v0", 'b')
		WantCode(t, ErrorOf(first.HandOverSite(ctx, handover)), api.CodeTimeout, "nothing was handed over")
		first.Write("v1", 'c')
		time.AfterFunc(10*time.Second, func() { toMirror.Heal() })
		NoError(t, ErrorOf(first.HandOverSite(ctx, handover)))
		WantCode(t, ErrorOf(other.PromoteSite(ctx, api.PromoteSite{})), api.CodeConflict, "another standby")
		if p := second.Promote(); !p.Lossless {
			t.Fatalf("%+v", p)
		}
		second.Holds("v0", 'b')
		second.Holds("v1", 'c')

		second.Write("v0", 'd')
		NoError(t, ErrorOf(second.HandOverSite(ctx, api.HandOverSite{})))
		first.Promote()
		time.Sleep(3 * time.Minute)
		first.Holds("v0", 'd')
		if s := first.StandbyStatus(); s.StandbyHealth != (api.StandbyHealth{}) || len(s.Buckets) != 1 {
			t.Fatalf("%+v", s)
		}
	})
}

func TestStandbyOfAReplacedBucketIsNotPromoted(t *testing.T) {
	for name, move := range map[string]func(*SimSite, string) (api.Repointed, error){
		"switch": func(s *SimSite, _ string) (api.Repointed, error) {
			return s.SwitchToMirror(s.T.Context(), "far", api.SwitchToMirror{})
		},
		"repoint": func(s *SimSite, to string) (api.Repointed, error) {
			NoError(s.T, s.RemoveMirror(s.T.Context(), "far"))
			return s.RepointBucket(s.T.Context(), api.RepointBucket{From: s.Link.URL(), To: to})
		},
	} {
		t.Run(name, func(t *testing.T) {
			Simulated(t, func(t *testing.T) {
				first, toMirror, _ := mirroredPair(t)
				second := NewSimSite(t, first.Link.Bucket)
				NoError(t, second.Follow(false))
				if done, err := move(first, toMirror.URL()); err != nil || !strings.Contains(strings.Join(done.Warnings, " "), "standby follow") {
					t.Fatalf("%+v, %v", done, err)
				}
				first.Write("v0", 'b')
				time.Sleep(30 * time.Second)
				if s := second.StandbyStatus(); !strings.Contains(s.Behind, api.ReadableURLs(toMirror.URL())) {
					t.Fatalf("%+v", s)
				}
				WantCode(t, ErrorOf(second.PromoteSite(t.Context(), api.PromoteSite{})), api.CodeConflict, "outdated")
				for _, warns := range []bool{true, false} {
					s, err := second.FollowSite(t.Context(), api.FollowSite{URL: toMirror.URL()})
					if err != nil || strings.Contains(strings.Join(s.Warnings, " "), "no longer follows "+api.ReadableURLs(second.Link.URL())) != warns {
						t.Fatalf("%q, %v", s.Warnings, err)
					}
				}
				second.Promote()
				second.Holds("v0", 'b')
			})
		})
	}
}

func TestHandoverWithoutItsMirrorIsCorrected(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		first, _, second := mirroredPair(t)
		ctx, toMirror := t.Context(), api.HandOverSite{To: "far"}
		first.Write("v0", 'b')
		if s, err := first.HandOverSite(ctx, api.HandOverSite{}); err != nil || !strings.Contains(strings.Join(s.Warnings, " "), "--to NAME") {
			t.Fatalf("%+v, %v", s, err)
		}
		WantCode(t, ErrorOf(first.HandOverSite(ctx, toMirror)), api.CodeConflict, "not to mirror far")
		first.Promote()
		for range 2 {
			if s, err := first.HandOverSite(ctx, toMirror); err != nil || len(s.Warnings) > 0 {
				t.Fatalf("%+v, %v", s, err)
			}
		}
		if p := second.Promote(); !p.Lossless {
			t.Fatalf("%+v", p)
		}
		second.Holds("v0", 'b')
	})
}

// The records are rewritten while one volume has left the old bucket and the other has not.
func TestSwitchLeavesWholeRecords(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		first, toMirror, _ := mirroredPair(t)
		ctx := t.Context()
		read := func(l *SiteLink) *standby.Site {
			site, err := standby.Read(ctx, l.Bucket, first.Parts.Keys)
			NoError(t, err)
			return site
		}
		step := api.RepointStep{RepointBucket: api.RepointBucket{From: first.Link.URL(), To: toMirror.URL()}, Step: "switch", Mirror: true}
		NoError(t, ErrorOf(first.RepointStep(ctx, first.Named("v0").ID.String(), step)))
		NoError(t, ErrorOf(first.PublishSite(ctx, api.PublishSite{})))
		if old, mirror := read(first.Link), read(toMirror); len(old.Volumes) != 1 || len(mirror.Volumes) != 2 || mirror.Unfenced() == "" {
			t.Errorf("during the switch, the old bucket has %+v, and the mirror %+v", old, mirror)
		}
		NoError(t, ErrorOf(first.SwitchToMirror(ctx, "far", api.SwitchToMirror{})))
		time.Sleep(time.Minute)
		if old, mirror := read(first.Link), read(toMirror); len(old.Volumes) != 2 || old.MovedTo != toMirror.URL() || len(mirror.Volumes) != 2 || mirror.Unfenced() != "" {
			t.Errorf("after the switch, the old bucket has %+v, and the mirror %+v", old, mirror)
		}
	})
}

func TestStandbyOfARemovedMirrorIsOutdated(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		first, toMirror, second := mirroredPair(t)
		ctx := t.Context()
		NoError(t, first.RemoveMirror(ctx, "far"))
		time.Sleep(15 * time.Second)
		if s := second.StandbyStatus(); !strings.Contains(s.Behind, "removed this mirror") || s.Volumes[0].ReportAgeSeconds != nil || ProblemOf(t, second.Node, api.ProblemStandbyBehind) == nil {
			t.Fatalf("%+v", s)
		}
		WantCode(t, ErrorOf(second.PromoteSite(ctx, api.PromoteSite{})), api.CodeConflict, "outdated")
		NoError(t, ErrorOf(first.AddMirror(ctx, api.AddMirror{Name: "again", URL: toMirror.URL()})))
		time.Sleep(time.Minute)
		if s := second.StandbyStatus(); s.Behind != "" {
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
	Simulated(t, func(t *testing.T) {
		first, toMirror, second := mirroredPair(t)
		ctx := t.Context()
		changes := map[string]func(name string){
			"written": func(name string) { first.Write(name, 'x') },
			"grown": func(name string) {
				NoError(t, ErrorOf(first.ChangeVolume(ctx, name, api.ChangeVolume{SizeBytes: new(int64(2 << 20))})))
			},
			"snapped": func(name string) { NoError(t, ErrorOf(first.CreateSnapshot(ctx, name, api.CreateSnapshot{Name: "t"}))) },
			"pruned":  func(name string) { NoError(t, first.Named(name).Engine().DeleteSnapshot(ctx, "s")) },
		}
		want := []string{}
		for kind := range changes {
			want = append(want, kind+"-before", kind+"-uploaded", kind+"-after")
		}
		for _, name := range append([]string{"idle"}, want...) {
			CreateVolume(t, first.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20, BlockSize: 4096})
			first.Write(name, 'a')
			NoError(t, ErrorOf(first.CreateSnapshot(ctx, name, api.CreateSnapshot{Name: "s"})))
		}
		CreateVolume(t, first.Node, api.CreateVolume{Name: "empty", SizeBytes: 1 << 20})
		time.Sleep(time.Minute)
		toMirror.DelayVolumes()
		for kind, change := range changes {
			change(kind + "-before")
		}
		StopNode(t, first.Node)
		NoError(t, ErrorOf(second.PromoteSite(ctx, api.PromoteSite{Force: true})))
		toMirror.Heal()
		first.Restart()
		for range 3 {
			time.Sleep(time.Minute)
			first.Restart()
		}
		for kind, change := range changes { // in an epoch above that of the promotion
			change(kind + "-uploaded")
		}
		time.Sleep(20 * time.Minute)
		for kind, change := range changes {
			change(kind + "-after")
		}
		s, err := first.FollowSite(ctx, api.FollowSite{URL: toMirror.URL(), SetAside: true})
		NoError(t, err)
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
	Simulated(t, func(t *testing.T) {
		first, _, second := mirroredPair(t)
		NoError(t, ErrorOf(first.HandOverSite(t.Context(), api.HandOverSite{To: "far"})))
		second.Promote()
		NoError(t, ErrorOf(second.HandOverSite(t.Context(), api.HandOverSite{})))
		first.Promote()
		CreateVolume(t, first.Node, api.CreateVolume{Name: "new", SizeBytes: 1 << 20})
		time.Sleep(time.Minute)
		if active, standby := first.StandbyStatus(), second.StandbyStatus(); len(active.Buckets) != 2 || len(active.Warnings) > 0 || standby.TotalVolumes != 3 {
			t.Errorf("%+v\n%+v", active, standby)
		}
	})
}

func TestRestartOfAClusterIsNoDivergence(t *testing.T) {
	testtier.SlowUnderRace(t)
	InSimulatedTime(t, func(t *testing.T) {
		ctx, mirror := t.Context(), "file://"+t.TempDir()
		nodes, _ := StartCluster(t, 3)
		cluster, single := NewPlatform(t, nodes...), StartNode(t, NodeConfig(t))
		names := []string{"a", "b", "c", "d"}
		for _, name := range names {
			cluster.Create(name)
			cluster.Fill(name, 1)
		}
		cluster.Ok(ErrorOf(cluster.First.AddMirror(ctx, api.AddMirror{Name: "far", URL: mirror})))
		cluster.Ok(ErrorOf(cluster.First.WaitMirror(ctx, "far", api.WaitMirror{})))
		cluster.Ok(ErrorOf(cluster.First.PublishSite(ctx, api.PublishSite{})))
		NoError(t, ErrorOf(single.FollowSite(ctx, api.FollowSite{URL: mirror})))
		if p, err := single.PromoteSite(ctx, api.PromoteSite{Force: true}); err != nil || p.Failed > 0 || len(p.Volumes) != len(names) {
			t.Fatalf("%+v, %v", p, err)
		}
		cluster.Fill("c", 2) // the restart's objects follow these changes in the log
		cluster.Ok(ErrorOf(cluster.First.CreateSnapshot(ctx, "d", api.CreateSnapshot{Name: "s"})))
		for _, name := range names {
			_, v := Served(t, name, nodes...)
			NoError(t, v.Engine().Wait(ctx, cache.Object))
		}
		var all sync.WaitGroup
		for _, n := range nodes {
			all.Go(func() { _ = n.Stop(ctx) }) // the last one has no quorum
		}
		all.Wait()
		for i, n := range nodes {
			all.Go(func() { nodes[i] = StartNode(t, *n.Parts.Cfg) })
		}
		all.Wait()
		for _, name := range names {
			_, v := Served(t, name, nodes...)
			NoError(t, v.Engine().Wait(ctx, cache.Object))
		}
		for _, n := range nodes {
			Until(t, "the node is ready", func() bool { return n.Parts.Member.Ready() == nil })
		}
		cluster = NewPlatform(t, nodes...)
		cluster.Fill("b", 2)
		WantCode(t, ErrorOf(cluster.First.FollowSite(ctx, api.FollowSite{URL: mirror})), api.CodeConflict, "of volumes b, c and d have diverged")
	})
}

// The steps of the manual after a promotion in a mirror leave every volume mirrored.
func TestMirroringResumesAfterAPromotionInAMirror(t *testing.T) {
	for name, created := range map[string][]string{"empty first bucket": nil, "new volume": {"new"}} {
		t.Run(name, func(t *testing.T) {
			Simulated(t, func(t *testing.T) {
				first, _, second := mirroredPair(t)
				ctx := t.Context()
				NoError(t, ErrorOf(first.HandOverSite(ctx, api.HandOverSite{To: "far"})))
				second.Promote()
				NoError(t, ErrorOf(second.HandOverSite(ctx, api.HandOverSite{})))
				first.Promote()
				create := func(name string) {
					CreateVolume(t, first.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20, BlockSize: 4096, Encrypt: true})
					first.Write(name, 'a')
				}
				for _, name := range created { // in the first bucket
					create(name)
				}

				NoError(t, ErrorOf(first.SwitchToMirror(ctx, "far", api.SwitchToMirror{})))
				third := NewSimSite(t, objectstore.NewMem())
				NoError(t, ErrorOf(first.AddMirror(ctx, api.AddMirror{Name: "third", URL: third.Link.URL()})))
				create("later")
				NoError(t, ErrorOf(first.WaitMirror(ctx, "third", api.WaitMirror{})))
				time.Sleep(time.Minute)

				all := append([]string{"v0", "v1", "later"}, created...)
				for _, code := range []api.ProblemCode{api.ProblemMirrorBehind, api.ProblemWeakPolicy} {
					if p := ProblemOf(t, first.Node, code); p != nil {
						t.Errorf("%+v", p)
					}
				}
				if s := second.StandbyStatus(); s.TotalVolumes != len(all) || s.Behind != "" || s.Unfenced != "" {
					t.Errorf("the standby: %+v", s)
				}
				for _, name := range all {
					NoError(t, ErrorOf(third.RestoreVolume(ctx, api.RestoreVolume{From: third.Link.URL(), Volume: name, Force: true})))
					third.Holds(name, 'a')
				}
			})
		})
	}
}

func TestStandbyOfAHalfMovedSiteIsRefused(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		first, toMirror, _ := mirroredPair(t)
		ctx, second := t.Context(), NewSimSite(t, first.Link.Bucket)
		NoError(t, second.Follow(false))
		step := api.RepointStep{RepointBucket: api.RepointBucket{From: first.Link.URL(), To: toMirror.URL()}, Step: "switch", Mirror: true}
		NoError(t, ErrorOf(first.RepointStep(ctx, first.Named("v0").ID.String(), step)))
		time.Sleep(15 * time.Second)
		if ProblemOf(t, second.Node, api.ProblemStandbyBehind) == nil {
			t.Error("no problem is open")
		}
		WantCode(t, ErrorOf(second.PromoteSite(ctx, api.PromoteSite{})), api.CodeConflict, "1 volume in other buckets")
		if p, err := second.PromoteSite(ctx, api.PromoteSite{Force: true}); err != nil || len(p.Volumes) != 1 {
			t.Errorf("%+v, %v", p, err)
		}
	})
}

// After a restart without its bucket, the active site cannot tell what the mirror lacks.
func TestLossIsUnknownUntilTheMirrorIsCompared(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		first, toMirror, second := mirroredPair(t)
		toMirror.DelayVolumes()
		first.Write("v0", 'b')
		uploaded(t, first.Node, "v0")
		NoError(t, first.Link.Bucket.Close())
		first.Restart()
		time.Sleep(30 * time.Second)
		if v := second.StandbyStatus().Volumes[0]; v.ReportAgeSeconds != nil {
			t.Errorf("the loss counts as known: %+v", v)
		}
	})
}
