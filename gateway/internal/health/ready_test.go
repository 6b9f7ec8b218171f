package health

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestReadiness(t *testing.T) {
	down := func(n *api.NodeOverview) { n.Status, n.Reachable = nil, false }
	for name, c := range map[string]struct {
		change func(*Input, *api.VolumeSummary)
		want   string
	}{
		"an unrelated problem": {func(_ *Input, s *api.VolumeSummary) { s.State, s.ContractMet, s.BucketDamage = "degraded", false, "x" }, ""},
		"a fenced volume":      {func(_ *Input, s *api.VolumeSummary) { s.State, s.ReplicasInSync = "fenced", 1 }, ""},
		"a copy that only its owner misses": {
			func(_ *Input, s *api.VolumeSummary) { s.ReplicasInSync = 2 }, "not all copies of volume v0 are in sync",
		},
		"a copy that is about to be dropped": {
			func(_ *Input, s *api.VolumeSummary) { s.ReplicasLagging = 1 }, "not all copies of volume v0 are in sync",
		},
		"a volume that is opening": {func(_ *Input, s *api.VolumeSummary) { s.State = "opening" }, "no node serves volume v0"},
		"a silent owner":           {func(_ *Input, s *api.VolumeSummary) { s.Stale = true }, "no node serves volume v0"},
		"no quorum":                {func(in *Input, _ *api.VolumeSummary) { in.Cluster.Error = "cut off" }, "this node has no quorum"},
		"an unfinished join":       {func(in *Input, _ *api.VolumeSummary) { in.Cluster.JoinPending = "no vote" }, "no vote"},
		"a dead node that still has its lease": {
			func(in *Input, _ *api.VolumeSummary) { down(&in.Overview.Nodes[2]) }, "the cluster needs node gw-c back",
		},
		"a dead node that a larger cluster does without": {
			func(in *Input, _ *api.VolumeSummary) {
				in.Overview.Nodes = append(in.Overview.Nodes, api.NodeOverview{ClusterNode: api.ClusterNode{ID: "d"}})
			}, "",
		},
		"an empty node outside its cluster": {
			func(in *Input, _ *api.VolumeSummary) {
				in.Overview.Member, in.Conditions = false, map[string]*api.Conditions{"a": {Faults: []api.Fault{{Type: notJoined}}}}
			}, "this node has not joined its cluster",
		},
	} {
		in := healthy()
		in.Overview.Survives = &api.ClusterSurvival{NodeFailures: 1}
		for _, n := range in.Overview.Nodes {
			n.Status.State = api.Serving
		}
		s := &in.Overview.Volumes[0]
		s.Replicas, s.ReplicasInSync = 3, 3
		c.change(&in, s)
		if r := Readiness(in); strings.Join(r.Pending, "; ") != c.want || r.Ready != (c.want == "") {
			t.Errorf("%s: got %+v, want %q", name, r, c.want)
		}
	}
}

func TestJoiningNodeGetsTimeForItsFirstContact(t *testing.T) {
	in := healthy()
	in.Overview.Incomplete, in.Cluster = true, api.Cluster{Health: "cut off", Error: "no quorum"}
	in.Overview.Events = []api.Event{{Type: "cluster_joined", Node: "a", Time: in.Overview.Time}}
	for _, want := range []string{"node_impaired:node_not_joined", "no_quorum"} {
		if p := Evaluate(in); len(p) != 1 || p[0].ID != want {
			t.Errorf("got %+v, want %s", p, want)
		}
		in.Overview.Time = in.Overview.Time.Add(contactGrace)
	}
}
