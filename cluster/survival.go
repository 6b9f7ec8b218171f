package cluster

import (
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// Survival says which further failures leave the cluster with a quorum and every volume served,
// without rebuilding a replica.
type Survival struct {
	NodeFailures  int         // of any nodes at once
	CriticalNodes []uuid.UUID // the loss of one of these stops service
	Zones         []string    // any one of these may fail
	CriticalZones []string    // the other zones
}

// Survival returns nil while this node's view may be stale.
func (m *Member) Survival() *Survival {
	if v := m.view(); v != nil {
		return v.survival()
	}
	return nil
}

func (v *view) survival() *Survival {
	spare := func(absent func(*meta.Node) bool) int {
		replicas, _ := v.spareReplicas(absent)
		return min(replicas, v.spareVoters(absent))
	}
	out, zones := &Survival{NodeFailures: max(0, spare(func(*meta.Node) bool { return false }))}, map[string]bool{}
	for _, node := range v.Nodes {
		if !v.online(node.ID) {
			continue
		}
		zones[node.Zone] = true
		if out.NodeFailures == 0 && spare(func(n *meta.Node) bool { return n == node }) < 0 {
			out.CriticalNodes = append(out.CriticalNodes, node.ID)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(zones)) {
		if spare(func(n *meta.Node) bool { return n.Zone == name }) >= 0 {
			out.Zones = append(out.Zones, name)
		} else {
			out.CriticalZones = append(out.CriticalZones, name)
		}
	}
	return out
}

// spareReplicas returns how many more nodes the weakest volume can lose, and its name. A volume
// needs a majority of its replicas in sync, including one that is not a witness.
func (v *view) spareReplicas(absent func(*meta.Node) bool) (least int, volume string) {
	least = len(v.Nodes)
	for i, c := range v.Configurations {
		left, servers := 0, 0
		for _, m := range c.InSync {
			if n := v.Node(m.Node); v.MayOwn(c, n.ID) && !absent(n) {
				left++
				servers += first(n.Witness)
			}
		}
		if spare := min(left-len(c.Replicas)/2, servers) - 1; spare < least && v.Volumes[i].Deleting == nil {
			least, volume = spare, v.Volumes[i].Name
		}
	}
	return least, volume
}
