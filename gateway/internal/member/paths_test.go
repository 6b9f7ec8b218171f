package member

import (
	"maps"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/iser/scsi"
)

func TestReplacedNodesKeepTheirPortGroups(t *testing.T) {
	var s meta.State
	for i, n := range []struct {
		state   meta.NodeState
		address string
	}{{meta.Up, "a:3260"}, {meta.Gone, "b:3260"}, {meta.Gone, "c:3260"}, {meta.Draining, "b:3260"}, {meta.Up, "b:3260"}, {meta.Draining, "d:3260"}} {
		s.Nodes = append(s.Nodes, &meta.Node{ID: uuid.UUID{byte(i + 1)}, Group: uint16(i + 1), State: n.state, Portals: []meta.Portal{{Address: n.address}}})
	}
	lives := func(id uuid.UUID) bool { return s.Node(id).State == meta.Up }
	const best, other = scsi.ActiveOptimized, scsi.ActiveNonOptimized
	for owner, want := range map[byte]map[uint16]scsi.AccessState{
		1: {1: best, 2: other, 4: other, 5: other, 6: scsi.Unavailable},
		5: {1: other, 2: best, 4: best, 5: best, 6: scsi.Unavailable},
	} {
		got := map[uint16]scsi.AccessState{}
		for _, g := range groupsOf(&s, &meta.Configuration{Owner: uuid.UUID{owner}}, lives) {
			got[g.ID] = g.State
		}
		if !maps.Equal(got, want) {
			t.Errorf("with owner %d the groups are %v, want %v", owner, got, want)
		}
	}
}
