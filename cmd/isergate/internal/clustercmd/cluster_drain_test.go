package clustercmd

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestDrainPending(t *testing.T) {
	view := func(health string, n api.ClusterNode) api.Cluster {
		n.ID = "ab12"
		return api.Cluster{Member: true, Health: health, Nodes: []api.ClusterNode{n}}
	}
	for name, c := range map[string]struct {
		view    api.Cluster
		pending bool
	}{
		"drained":        {view("working", api.ClusterNode{State: "draining"}), false},
		"holds a volume": {view("working", api.ClusterNode{State: "draining", Copies: 1}), true},
		"holds the vote": {view("working", api.ClusterNode{State: "draining", DrainPending: "no quorum"}), true},
		"stale view":     {view("cut off", api.ClusterNode{State: "draining"}), true},
		"just restarted": {api.Cluster{Member: true, Health: "cut off"}, true},
		"removed":        {api.Cluster{Member: true, Health: "working"}, false},
	} {
		if text, err := drainPending(c.view, "AB"); err != nil || (text != "") != c.pending {
			t.Errorf("%s: %q, %v", name, text, err)
		}
	}
	if _, err := drainPending(view("working", api.ClusterNode{State: "up"}), "ab"); api.CodeOf(err) != api.CodeConflict {
		t.Errorf("an undrained node: %v", err)
	}
}
