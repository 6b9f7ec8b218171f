package gateway

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

func TestQuorumSurvivesASingleNodeStandby(t *testing.T) {
	testtier.SlowUnderRace(t)
	inSimulatedTime(t, func(t *testing.T) {
		ctx := t.Context()
		nodes, _ := startCluster(t, 3)
		cluster, single := newPlatform(t, nodes...), newPlatform(t, startNode(t, testConfig(t)))
		switchOver := func(from, to *platform, want map[string]string) {
			t.Helper()
			from.ok(errorOf(from.first.HandOverSite(ctx, api.HandOverSite{})))
			to.ok(errorOf(to.first.PromoteSite(ctx, api.PromoteSite{})))
			for name, levels := range want {
				if v := to.describe(name); v.Policy.Ack+" "+v.Policy.Flush != levels || (v.WantedPolicy != nil) != (to == single && name != "weak") {
					t.Errorf("volume %s has %+v and wants %+v; want %s", name, v.Policy, v.WantedPolicy, levels)
				}
			}
		}
		for name, ack := range map[string]string{"kept": "quorum", "raised": "quorum", "changed": "quorum", "weak": "local"} {
			cluster.ok(errorOf(cluster.first.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 1 << 20, Ack: ack, Flush: ack})))
		}
		cluster.ok(errorOf(cluster.first.PublishSite(ctx, api.PublishSite{})))
		single.ok(errorOf(single.first.FollowSite(ctx, api.FollowSite{URL: nodes[0].cfg.Bucket.URL})))
		switchOver(cluster, single, map[string]string{"kept": "local local", "weak": "local local"})

		single.ok(errorOf(single.first.ChangeVolume(ctx, "raised", api.ChangeVolume{Flush: new("object")})))
		single.ok(errorOf(single.first.ChangeVolume(ctx, "changed", api.ChangeVolume{Ack: new("memory"), Flush: new("object")})))
		stopNode(t, single.nodes[0])
		single = newPlatform(t, startNode(t, single.nodes[0].cfg))
		if p := problemOf(t, single.nodes[0], api.ProblemWeakPolicy); p == nil || !slices.Equal(p.Volumes, []string{"kept", "raised"}) {
			t.Errorf("after a restart of the single node: %+v", p)
		}
		served(t, "kept", single.nodes...)
		switchOver(single, cluster, map[string]string{"kept": "quorum quorum", "raised": "quorum object", "changed": "memory object", "weak": "local local"})
	})
}

// The promotion stops before it imports the configuration, and a node fails.
func TestUnfinishedPromotionOfACluster(t *testing.T) {
	testtier.SlowUnderRace(t)
	inSimulatedTime(t, func(t *testing.T) {
		ctx := t.Context()
		nodes, _ := startCluster(t, 3)
		cluster, single := newPlatform(t, nodes...), newPlatform(t, startNode(t, testConfig(t)))
		cluster.ok(errorOf(cluster.first.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Target: iqn})))
		cluster.ok(errorOf(cluster.first.PublishSite(ctx, api.PublishSite{})))
		single.ok(errorOf(single.first.FollowSite(ctx, api.FollowSite{URL: nodes[0].cfg.Bucket.URL})))
		cluster.ok(errorOf(cluster.first.HandOverSite(ctx, api.HandOverSite{})))
		if p, err := single.first.PromoteSite(ctx, api.PromoteSite{}); err != nil || len(p.Warnings) != 1 {
			t.Fatalf("want one warning of the policy: %+v, %v", p, err)
		}
		single.ok(errorOf(single.first.HandOverSite(ctx, api.HandOverSite{})))

		// A LUN of the cluster's own is in the way of the import.
		cluster.ok(errorOf(cluster.first.CreateVolume(ctx, api.CreateVolume{Name: "own", SizeBytes: 1 << 20, Target: iqn})))
		wantCode(t, errorOf(cluster.first.PromoteSite(ctx, api.PromoteSite{})), api.CodeConflict, "1 of 1 volume taken over")
		if p := cluster.describe("v").Policy; p.Ack != "quorum" || p.Flush != "quorum" {
			t.Fatalf("before the import, the policy is %+v", p)
		}
		owner, _ := served(t, "v", nodes...)
		stopNode(t, owner)
		rest := slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool { return n == owner })
		n, _ := served(t, "v", rest...)
		until(t, "the unfinished promotion is a problem", func() bool {
			h, _ := n.Health(ctx)
			return slices.ContainsFunc(h.Problems, func(p api.Problem) bool { return p.Command == "isergate standby promote" })
		})
		if p := problemOf(t, n, api.ProblemWritesLost); p != nil {
			t.Errorf("%+v", p)
		}
	})
}

func TestUnfinishedCommandsAreProblems(t *testing.T) {
	simulated(t, func(t *testing.T) {
		first, second := simPair(t, 2)
		ctx := t.Context()
		check := func(s *simSite, want string) {
			t.Helper()
			if p := problemOf(t, s.Node, api.ProblemVolumeNotServed); (p == nil) != (want == "") || p != nil && p.Command != "isergate standby "+want {
				t.Fatalf("%+v, want %q", p, want)
			}
		}
		first.link.beforePut(func(key string) error {
			if strings.Contains(key, "config") && len(first.catalog.State().Volumes) == 0 {
				return objectstore.ErrTransient
			}
			return nil
		})
		wantCode(t, errorOf(first.HandOverSite(ctx, api.HandOverSite{TimeoutSeconds: 5})), api.CodeUnavailable, "unfinished")
		check(first, "handover")
		first.link.heal()
		noError(t, errorOf(first.HandOverSite(ctx, api.HandOverSite{})))
		check(first, "")

		allow := second.refuse("/log/")
		brief, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		done := make(chan error)
		go func() { done <- errorOf(second.PromoteSite(brief, api.PromoteSite{})) }()
		time.Sleep(300 * time.Millisecond)
		check(second, "") // it is running
		<-done
		check(second, "promote")
		allow()
		second.promote()
		check(second, "")
	})
}

func TestPromotionKeepsRetention(t *testing.T) {
	simulated(t, func(t *testing.T) {
		first, second := simPair(t, 1)
		ctx := t.Context()
		for _, name := range []string{"a", "b", "c"} { // one more than the schedule keeps, as before it prunes
			noError(t, errorOf(first.named("v0").Engine().CreateSnapshot(ctx, name, cache.SnapshotOptions{Schedule: "auto"})))
			time.Sleep(time.Second)
		}
		noError(t, errorOf(first.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "auto", Volumes: []string{"v0"}, EverySeconds: 3600, Keep: 2}})))
		noError(t, errorOf(first.HandOverSite(ctx, api.HandOverSite{})))
		if p, got := second.promote(), second.catalog.State().Schedules; len(p.Warnings) > 0 || len(got) != 1 || got[0].Keep != 2 {
			t.Errorf("%+v, warnings %q", got, p.Warnings)
		}
	})
}
