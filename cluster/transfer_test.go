package cluster

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestRepeatedTransferDoesNotBlockTheLeader(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		leader := f.leader(f.nodes...)
		behind := without(f.nodes, leader)[0]
		f.hosts[behind.n].Freeze(true)
		f.must(leader.set("key", "value"))
		ctx, cancel := context.WithTimeout(f.ctx, 3*heartbeat)
		defer cancel()
		if err := leader.member.Transfer(ctx, behind.member.ID()); err == nil {
			t.Error("a frozen node became the leader")
		}
		time.Sleep(2 * heartbeat)
		if err := leader.raft().Barrier(0).Error(); errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			t.Errorf("after the transfer has failed: %v", err)
		}

		f.hosts[behind.n].Freeze(false)
		f.until("the node leads once it has caught up", func() bool {
			f.must(leader.member.Transfer(f.ctx, behind.member.ID()))
			return behind.raft().State() == raft.Leader
		})
	})
}
