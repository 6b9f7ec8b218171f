package doctor

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

const dialTimeout = 3 * time.Second

// checkPeers connects to each other node. A node that the leader counts as alive may still be
// unreachable from this one. narrow is api.Status.NarrowLinks.
func checkPeers(ctx context.Context, cluster api.Cluster, narrow ...string) []Finding {
	peers := slices.DeleteFunc(cluster.Nodes, func(n api.ClusterNode) bool { return n.Self || n.Condition == api.NodeDown }) // the latter is a problem already
	found := make([]Finding, len(peers))
	var dials sync.WaitGroup
	for i, n := range peers {
		dials.Go(func() {
			start, name := time.Now(), cmp.Or(n.Name, n.ID)
			c, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", n.Address)
			if err != nil {
				found[i] = Finding{"peer", Failed, fmt.Sprintf("node %s at %s: %v", name, n.Address, err),
					"start that node, and allow TCP to this address in both firewalls"}
				return
			}
			defer c.Close()
			if slices.Contains(narrow, n.ID) {
				found[i] = Finding{"peer", Failed, fmt.Sprintf("node %s at %s accepts connections, but the link drops large packets", name, n.Address),
					"give both nodes' interfaces, and every switch port between them, the same MTU"}
				return
			}
			if n.Unfit != nil && n.Unfit.Cause == api.UnfitSpeed {
				found[i] = Finding{"peer", Warning, fmt.Sprintf("node %s at %s accepts connections, but %s", name, n.Address, n.Unfit.Reason),
					"check that node's CPU load, disks, cable and switch port"}
				return
			}
			found[i] = Finding{"peer", OK, fmt.Sprintf("node %s at %s: connected in %v", name, n.Address, time.Since(start).Round(time.Microsecond)), ""}
		})
	}
	dials.Wait()
	return found
}

// checkZones warns if a cluster survives the loss of a node, but not that of every zone.
func checkZones(s *api.ClusterSurvival) []Finding {
	const remedy = "spread the nodes over three racks or rooms, and name each in cluster.zone"
	switch {
	case s == nil || s.NodeFailures == 0:
		return nil
	case len(s.CriticalZones) == 0:
		return []Finding{{"zones", OK, s.Text, ""}}
	case len(s.Zones)+len(s.CriticalZones) == 1:
		return []Finding{{"zones", Warning, "all nodes are in one zone", remedy}}
	}
	return []Finding{{"zones", Warning, s.Text, remedy}}
}
