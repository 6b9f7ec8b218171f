package exercise

import (
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestLoopbackGivesWayToTheAdapter(t *testing.T) {
	links := []api.RDMALink{{Address: "192.0.2.9:3260", Error: "failed"}, {Address: "192.0.2.1:3264"}, {Address: "192.0.2.1:3260"}}
	for offered, want := range map[string]string{"127.0.1.1:3260": "192.0.2.1:3260", "127.0.1.1:1": "127.0.1.1:1", "192.0.2.7:3260": "192.0.2.7:3260"} {
		if got := onAdapter(offered, links); got != want {
			t.Errorf("%s: got %s, want %s", offered, got, want)
		}
	}
}

func TestSoftwarePortalIsReachedThroughAnIWARPAdapter(t *testing.T) {
	offered := []api.Path{{Address: "a:1", Transports: []string{"iser"}, Fabrics: []string{"iWARP"}}, {Address: "a:2", Transports: []string{"tcp"}}}
	paths, _ := pathsOf(api.NodeOverview{}, offered, func(string) bool { return true })
	want := []path{{"a:1", overIWARP}, {"a:1", overVerbs}, {"a:2", overTCP}}
	if !slices.Equal(paths, want) {
		t.Errorf("the paths are %v, want %v", paths, want)
	}
}
