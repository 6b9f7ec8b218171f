package volumecmd

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestUsableNodes(t *testing.T) {
	for want, nodes := range map[int][]api.ClusterNode{
		1: nil,
		2: {{State: "up"}, {State: "up"}, {State: "draining"}},
		3: {{State: "up"}, {State: "up"}, {State: "joining"}},
	} {
		if got := usableNodes(api.Cluster{Nodes: nodes}); got != want {
			t.Errorf("%+v: got %d, want %d", nodes, got, want)
		}
	}
}
