package cluster

import (
	"testing"

	"github.com/isergate/isergate/cache"
)

// A restarted node keeps its lease if a failover could lose writes of any volume that it owns.
func TestRestartKeepsLeaseBelowQuorum(t *testing.T) {
	for policy, want := range map[cache.Policy]bool{
		cache.ClusterPolicy:                                              true,
		{Ack: cache.Object, Flush: cache.Object}:                         true,
		{Ack: cache.Local, Flush: cache.Quorum}:                          false,
		{Ack: cache.Quorum, Flush: cache.Quorum, OnUnmet: cache.Degrade}: false,
		{Ack: cache.Object, Flush: cache.Object, OnUnmet: cache.Degrade}: false,
	} {
		s, _ := town(t, "u u u", "0 1 2", "0 1 2")
		s.Volumes[0].Policy, s.Volumes[1].Policy = cache.ClusterPolicy, policy
		if got := gainsByFailover(s, nodeID(0)); got != want {
			t.Errorf("%+v: the node ends its lease: %t", policy, got)
		}
	}
}
