package exercise

import (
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
