package cluster

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestEarlierReplyDoesNotConfirmTheLeader(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		leader := f.leader(f.nodes...)
		held, release := make(chan struct{}), make(chan struct{})
		notify := sync.OnceFunc(func() { close(held) })
		hold := func() { notify(); <-release }
		leader.onReply.Store(&hold)
		select {
		case <-held:
		case <-time.After(4 * heartbeat): // a slow machine has cost it the leadership
		}
		leader.isolate(true)
		time.AfterFunc(heartbeat/15, func() { close(release) })
		if a := leader.member.readIndex(f.ctx, nil); a.Later == "" {
			t.Errorf("an isolated leader returned the read index %d", a.Index)
		}
	})
}

func TestNonvoterDoesNotConfirmTheLeader(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 4)
		leader := f.leader(f.nodes...)
		servers := leader.raft().GetConfiguration().Configuration().Servers
		f.mu.Lock()
		for _, n := range without(f.nodes, leader) {
			votes := slices.ContainsFunc(servers, func(s raft.Server) bool {
				return s.Suffrage == raft.Voter && string(s.Address) == n.member.ID().String()
			})
			f.cut[[2]int{leader.n, n.n}], f.cut[[2]int{n.n, leader.n}] = votes, votes
		}
		f.mu.Unlock()
		if a := leader.member.readIndex(f.ctx, nil); a.Later == "" {
			t.Errorf("a leader that reaches no other voter returned the read index %d", a.Index)
		}
	})
}
