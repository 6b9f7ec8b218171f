package gateway

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/config"
)

// The leader waits for the lease that each node has recorded, so nodes may differ.
func TestEachNodeHasItsOwnLease(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		nodes, configs := startCluster(t, 2)
		for _, lease := range []time.Duration{config.MinLease, config.MaxLease} {
			stopNode(t, nodes[1])
			configs[1].Cluster.Lease = lease
			nodes[1] = startNode(t, configs[1])
			until(t, "the other node sees the lease", func() bool {
				s := nodes[0].member.Raft.State()
				first, second := s.Lease(nodes[0].member.Raft.ID()), s.Lease(nodes[1].member.Raft.ID())
				return first != nil && second != nil && first.Length == config.DefaultLease && second.Length == lease
			})
		}
	})
}
