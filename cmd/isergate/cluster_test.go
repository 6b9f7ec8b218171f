package main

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
