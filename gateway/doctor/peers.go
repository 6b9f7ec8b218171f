package doctor

import (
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
// unreachable from this one.
func checkPeers(ctx context.Context, cluster api.Cluster) []Finding {
	peers := slices.DeleteFunc(cluster.Nodes, func(n api.ClusterNode) bool { return n.Self || n.State == "gone" })
	found := make([]Finding, len(peers))
	var dials sync.WaitGroup
	for i, n := range peers {
		dials.Go(func() {
			start := time.Now()
			c, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", n.Address)
			if err != nil {
				found[i] = Finding{"peer", Failed, fmt.Sprintf("node %.8s at %s: %v", n.ID, n.Address, err),
					"start that node, and allow TCP to this address in both firewalls"}
				return
			}
			defer c.Close()
			found[i] = Finding{"peer", OK, fmt.Sprintf("node %.8s at %s: connected in %v", n.ID, n.Address, time.Since(start).Round(time.Microsecond)), ""}
		})
	}
	dials.Wait()
	return found
}
