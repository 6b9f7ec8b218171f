package member

import (
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

func TestTakenFrom(t *testing.T) {
	node := uuid.New()
	for _, c := range []struct {
		state          meta.NodeState
		expired        bool
		severity, text string
	}{
		{meta.Up, false, "info", " at host:1, which has handed it over"},
		{meta.Draining, false, "info", " at host:1, which is draining"},
		{meta.Up, true, "warning", " at host:1, whose lease has expired"}, // it may have said so itself
		{meta.Draining, true, "warning", " at host:1, whose lease has expired"},
	} {
		s := new(meta.State)
		meta.Put(&s.Nodes, &meta.Node{ID: node, Address: "host:1", State: c.state})
		meta.Put(&s.Leases, &meta.Lease{Node: node, Expired: c.expired})
		if severity, text := takenFrom(s, node); severity != c.severity || text != node.String()+c.text {
			t.Errorf("%s: %s", severity, text)
		}
	}
	if severity, text := takenFrom(new(meta.State), node); severity != "warning" || text != node.String()+" at an unknown address, whose lease has expired" {
		t.Errorf("a node that is gone: %s: %s", severity, text)
	}
}

// A copy that others may have to fall back on is not given up, however damaged it is.
func TestSpares(t *testing.T) {
	v, a, b, c := uuid.New(), uuid.New(), uuid.New(), uuid.New()
	in := func(nodes ...uuid.UUID) (all []meta.Member) {
		for _, n := range nodes {
			all = append(all, meta.Member{Node: n})
		}
		return all
	}
	for name, x := range map[string]struct {
		inSync  []meta.Member
		expired bool
		want    bool
	}{
		"another serves it":               {in(a, c), false, true},
		"it counts as in sync":            {in(a, b), false, false},
		"nobody serves it at this moment": {in(a, c), true, false},
	} {
		s := &meta.State{Configurations: []*meta.Configuration{{Volume: v, Owner: a, InSync: x.inSync}}, Leases: []*meta.Lease{{Node: a, Expired: x.expired}}}
		if got := spares(s, v, b); got != x.want {
			t.Errorf("%s: %t", name, got)
		}
	}
	if spares(&meta.State{}, v, b) {
		t.Error("the cluster does not know the volume")
	}
}
