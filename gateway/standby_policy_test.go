package gateway

import (
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestQuorumSurvivesASingleNodeStandby(t *testing.T) {
	t.Parallel()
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
}
