package sites

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

func TestQuorumSurvivesASingleNodeStandby(t *testing.T) {
	testtier.SlowUnderRace(t)
	InSimulatedTime(t, func(t *testing.T) {
		ctx := t.Context()
		nodes, _ := StartCluster(t, 3)
		cluster, single := NewPlatform(t, nodes...), NewPlatform(t, StartNode(t, NodeConfig(t)))
		switchOver := func(from, to *Platform, want map[string]string) {
			t.Helper()
			from.Ok(ErrorOf(from.First.HandOverSite(ctx, api.HandOverSite{})))
			to.Ok(ErrorOf(to.First.PromoteSite(ctx, api.PromoteSite{})))
			for name, levels := range want {
				if v := to.Describe(name); v.Policy.Ack+" "+v.Policy.Flush != levels || (v.WantedPolicy != nil) != (to == single && name != "weak") {
					t.Errorf("volume %s has %+v and wants %+v; want %s", name, v.Policy, v.WantedPolicy, levels)
				}
			}
		}
		for name, ack := range map[string]string{"kept": "quorum", "raised": "quorum", "changed": "quorum", "weak": "local"} {
			cluster.Ok(ErrorOf(cluster.First.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 1 << 20, Ack: ack, Flush: ack})))
		}
		cluster.Ok(ErrorOf(cluster.First.PublishSite(ctx, api.PublishSite{})))
		single.Ok(ErrorOf(single.First.FollowSite(ctx, api.FollowSite{URL: nodes[0].Parts.Cfg.Bucket.URL})))
		switchOver(cluster, single, map[string]string{"kept": "local local", "weak": "local local"})

		single.Ok(ErrorOf(single.First.ChangeVolume(ctx, "raised", api.ChangeVolume{Flush: new("object")})))
		single.Ok(ErrorOf(single.First.ChangeVolume(ctx, "changed", api.ChangeVolume{Ack: new("memory"), Flush: new("object")})))
		StopNode(t, single.Nodes[0])
		single = NewPlatform(t, StartNode(t, *single.Nodes[0].Parts.Cfg))
		if p := ProblemOf(t, single.Nodes[0], api.ProblemWeakPolicy); p == nil || !slices.Equal(p.Volumes, []string{"kept", "raised"}) {
			t.Errorf("after a restart of the single node: %+v", p)
		}
		Served(t, "kept", single.Nodes...)
		switchOver(single, cluster, map[string]string{"kept": "quorum quorum", "raised": "quorum object", "changed": "memory object", "weak": "local local"})
	})
}

// The promotion stops before it imports the configuration, and a node fails.
func TestUnfinishedPromotionOfACluster(t *testing.T) {
	testtier.SlowUnderRace(t)
	InSimulatedTime(t, func(t *testing.T) {
		ctx := t.Context()
		nodes, _ := StartCluster(t, 3)
		cluster, single := NewPlatform(t, nodes...), NewPlatform(t, StartNode(t, NodeConfig(t)))
		cluster.Ok(ErrorOf(cluster.First.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Target: IQN})))
		cluster.Ok(ErrorOf(cluster.First.PublishSite(ctx, api.PublishSite{})))
		single.Ok(ErrorOf(single.First.FollowSite(ctx, api.FollowSite{URL: nodes[0].Parts.Cfg.Bucket.URL})))
		cluster.Ok(ErrorOf(cluster.First.HandOverSite(ctx, api.HandOverSite{})))
		if p, err := single.First.PromoteSite(ctx, api.PromoteSite{}); err != nil || len(p.Warnings) != 1 {
			t.Fatalf("want one warning of the policy: %+v, %v", p, err)
		}
		single.Ok(ErrorOf(single.First.HandOverSite(ctx, api.HandOverSite{})))

		// A LUN of the cluster's own is in the way of the import.
		cluster.Ok(ErrorOf(cluster.First.CreateVolume(ctx, api.CreateVolume{Name: "own", SizeBytes: 1 << 20, Target: IQN})))
		WantCode(t, ErrorOf(cluster.First.PromoteSite(ctx, api.PromoteSite{})), api.CodeConflict, "1 of 1 volume taken over")
		if p := cluster.Describe("v").Policy; p.Ack != "quorum" || p.Flush != "quorum" {
			t.Fatalf("before the import, the policy is %+v", p)
		}
		owner, _ := Served(t, "v", nodes...)
		StopNode(t, owner)
		rest := slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool { return n == owner })
		n, _ := Served(t, "v", rest...)
		Until(t, "the unfinished promotion is a problem", func() bool {
			h, _ := n.Health(ctx)
			return slices.ContainsFunc(h.Problems, func(p api.Problem) bool { return p.Command == "isergate standby promote" })
		})
		if p := ProblemOf(t, n, api.ProblemWritesLost); p != nil {
			t.Errorf("%+v", p)
		}
	})
}

func TestUnfinishedCommandsAreProblems(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		first, second := SimPair(t, 2)
		ctx := t.Context()
		check := func(s *SimSite, want string) {
			t.Helper()
			if p := ProblemOf(t, s.Node, api.ProblemVolumeNotServed); (p == nil) != (want == "") || p != nil && p.Command != "isergate standby "+want {
				t.Fatalf("%+v, want %q", p, want)
			}
		}
		first.Link.BeforePut(func(key string) error {
			if strings.Contains(key, "config") && len(first.Parts.Catalog.State().Volumes) == 0 {
				return objectstore.ErrTransient
			}
			return nil
		})
		WantCode(t, ErrorOf(first.HandOverSite(ctx, api.HandOverSite{TimeoutSeconds: 5})), api.CodeUnavailable, "unfinished")
		check(first, "handover")
		first.Link.Heal()
		NoError(t, ErrorOf(first.HandOverSite(ctx, api.HandOverSite{})))
		check(first, "")

		allow := second.Refuse("/log/")
		brief, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		done := make(chan error)
		go func() { done <- ErrorOf(second.PromoteSite(brief, api.PromoteSite{})) }()
		time.Sleep(300 * time.Millisecond)
		check(second, "") // it is running
		<-done
		check(second, "promote")
		allow()
		second.Promote()
		check(second, "")
	})
}

func TestPromotionKeepsRetention(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		first, second := SimPair(t, 1)
		ctx := t.Context()
		for _, name := range []string{"a", "b", "c"} { // one more than the schedule keeps, as before it prunes
			NoError(t, ErrorOf(first.Named("v0").Engine().CreateSnapshot(ctx, name, cache.SnapshotOptions{Schedule: "auto"})))
			time.Sleep(time.Second)
		}
		NoError(t, ErrorOf(first.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "auto", Volumes: []string{"v0"}, EverySeconds: 3600, Keep: 2}})))
		NoError(t, ErrorOf(first.HandOverSite(ctx, api.HandOverSite{})))
		if p, got := second.Promote(), second.Parts.Catalog.State().Schedules; len(p.Warnings) > 0 || len(got) != 1 || got[0].Keep != 2 {
			t.Errorf("%+v, warnings %q", got, p.Warnings)
		}
	})
}
