package cluster

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// The leader waits for the lease that each node has recorded, so nodes may differ.
func TestEachNodeHasItsOwnLease(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		nodes, configs := StartCluster(t, 2)
		for _, lease := range []time.Duration{config.MinLease, config.MaxLease} {
			StopNode(t, nodes[1])
			configs[1].Cluster.Lease = lease
			nodes[1] = StartNode(t, configs[1])
			Until(t, "the other node sees the lease", func() bool {
				s := nodes[0].Parts.Member.Raft.State()
				first, second := s.Lease(nodes[0].Parts.Member.Raft.ID()), s.Lease(nodes[1].Parts.Member.Raft.ID())
				return first != nil && second != nil && first.Length == config.DefaultLease && second.Length == lease
			})
		}
	})
}
