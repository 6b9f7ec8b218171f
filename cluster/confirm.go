package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// confirmations records, for each follower, the latest request with which it accepted this node as
// its leader.
type confirmations struct {
	sent atomic.Uint64 // numbers the requests

	mu     sync.Mutex
	latest map[raft.ServerID]confirmation
}

type confirmation struct{ request, term uint64 }

func (c *confirmations) record(from raft.ServerID, got confirmation) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest == nil {
		c.latest = map[raft.ServerID]confirmation{}
	}
	if got.request > c.latest[from].request {
		c.latest[from] = got
	}
}

// quorum reports whether a majority of the voters confirmed since.term in a later request.
func (c *confirmations) quorum(servers []raft.Server, leader raft.ServerAddress, since confirmation) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	voters, confirmed := 0, 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if got := c.latest[s.ID]; s.Address == leader || got.term == since.term && got.request > since.request {
			confirmed++
		}
	}
	return confirmed > voters/2
}

// confirmLeader returns nil if this node was still the leader of term after the call began.
// VerifyLeader sends the heartbeats, but its result is not enough: it also counts nonvoters, and
// replies to requests that were sent before the call.
func (e *engine) confirmLeader(ctx context.Context, term uint64) error {
	return e.confirmAfter(ctx, term, none, raft.Server{})
}

// confirmAfter is confirmLeader by a majority of the voters that a change of membership would leave.
func (e *engine) confirmAfter(ctx context.Context, term uint64, how change, x raft.Server) error {
	since := confirmation{e.confirmed.sent.Load(), term}
	self := raft.ServerAddress(e.m.node.String())
	for attempt := 0; ; attempt++ {
		if attempt > 1 { // a nonvoter can answer at once while a voter is down
			time.Sleep(time.Millisecond)
		}
		if err := await(ctx, e.raft.VerifyLeader); err != nil {
			return err
		}
		if e.raft.CurrentTerm() != term {
			return errors.New("the leader has changed")
		}
		servers := slices.Clone(e.raft.GetConfiguration().Configuration().Servers)
		servers = slices.DeleteFunc(servers, func(s raft.Server) bool { return s.ID == x.ID })
		if how == promote {
			servers = append(servers, raft.Server{Suffrage: raft.Voter, ID: x.ID, Address: x.Address})
		}
		if e.confirmed.quorum(servers, self, since) {
			return nil
		}
	}
}
