package clustercmd

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestBelowQuorumNote(t *testing.T) {
	volumes := make([]api.Volume, 4)
	for i, ack := range []string{"memory", "local", "quorum", "object"} {
		volumes[i].Name, volumes[i].Policy.Ack = "v-"+ack, ack
	}
	if note := belowQuorumNote(volumes); !strings.Contains(note, " volumes v-memory and v-local,") {
		t.Errorf("got %q", note)
	}
	if note := belowQuorumNote(volumes[2:]); note != "" {
		t.Errorf("got %q, want no note", note)
	}
}
