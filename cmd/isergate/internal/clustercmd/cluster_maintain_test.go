package clustercmd

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestIgnoredHosts(t *testing.T) {
	needed, unknown := api.ClusterNode{CutsOff: []string{"db1", "vm"}, PathsPending: "hosts"}, api.ClusterNode{PathsPending: "unknown"}
	for _, c := range []struct {
		ignored ignoredHosts
		node    api.ClusterNode
		want    string
	}{
		{ignoredHosts{}, api.ClusterNode{}, ""},
		{ignoredHosts{}, needed, "that would cut off hosts db1 and vm"},
		{ignoredHosts{names: []string{"vm"}}, needed, "that would cut off host db1"},
		{ignoredHosts{names: []string{"vm", "db1"}}, needed, ""},
		{ignoredHosts{names: []string{"vm"}}, unknown, "unknown"},
		{ignoredHosts{all: true}, unknown, ""},
	} {
		if got := c.ignored.pending(c.node); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
