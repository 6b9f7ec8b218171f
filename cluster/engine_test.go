package cluster

import (
	"context"
	"testing"
)

// A goroutine that is still blocked at the end fails the simulation.
func TestAbandonedRequestLeavesNoGoroutine(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		n := founded(t, 1).nodes[0]
		stopped := n.raft()
		n.stop()
		for range 40 { // Raft refuses or queues each one at random
			ctx, cancel := context.WithTimeout(t.Context(), heartbeat)
			if err := await(ctx, stopped.VerifyLeader); err == nil {
				t.Error("a stopped node confirms that it leads")
			}
			cancel()
		}
	})
}
