package replicator

import (
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
)

func TestSlowReplicaIsNeededDuringMaintenance(t *testing.T) {
	volume := uuid.UUID{9}
	// Node 1 is slow, and node 4 has no replica.
	for maintained, avoided := range map[byte]int{1: 1, 2: 0, 4: 1} {
		x := round{slow: []replication.NodeID{{1}}}
		x.state = &meta.State{
			Nodes:          []*meta.Node{{ID: uuid.UUID{maintained}, MaintenanceUntil: time.Unix(1, 0)}},
			Configurations: []*meta.Configuration{{Volume: volume, Replicas: []uuid.UUID{{1}, {2}, {3}}}},
		}
		if got := x.avoided(volume); len(got) != avoided {
			t.Errorf("node %d in maintenance: avoids %v, want %d nodes", maintained, got, avoided)
		}
	}
}
