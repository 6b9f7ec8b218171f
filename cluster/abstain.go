package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cluster/identity"
)

// A node that starts from an earlier disk has lost entries that it once helped to commit. Its vote
// could elect a leader that lacks them, so it abstains until it has caught up.

var errAbstains = errors.New("the node's Raft log is outdated: it does not vote until it has caught up")

// logCheck collects what the peers remember of this node's Raft log.
type logCheck struct {
	asked chan struct{} // closed when the peers have answered, or have had the time to

	mu       sync.Mutex // guards what follows
	applied  uint64     // the highest entry that this node is known to have applied
	longest  uint64     // the end of the longest log of a peer
	complete bool       // all peers have answered
}

// checkLog asks each peer until it answers. A lease ends that, because it needs a current log.
func (m *Member) checkLog() {
	c := &m.logCheck
	release := sync.OnceFunc(func() { close(c.asked) })
	defer release()
	defer time.AfterFunc(m.opt.Heartbeat/2, release).Stop()
	answered := map[uuid.UUID]bool{m.node: true}
	silent := func() []identity.Peer {
		return slices.DeleteFunc(m.peers(), func(p identity.Peer) bool { return answered[p.ID] })
	}
	warn := sync.OnceFunc(func() {
		m.opt.Logger.Warn("this node started from an earlier state of its data directory: it does not vote until it has caught up with the other nodes")
	})
	for m.Lease().From.IsZero() && m.copied.Err() == nil && !m.refused.Load() {
		pause := time.After(m.opt.Heartbeat / 2)
		var round sync.WaitGroup
		for _, p := range silent() {
			round.Go(func() {
				r, ok := m.askProcess(m.life, p.ID, p.Address, m.opt.Heartbeat)
				if !ok {
					return
				}
				if outdatedLog(m.logIndex(), r.Applied) {
					warn()
				}
				c.mu.Lock()
				defer c.mu.Unlock()
				answered[p.ID] = true
				c.applied, c.longest = max(c.applied, r.Applied), max(c.longest, r.LogIndex)
			})
		}
		round.Wait()
		if len(silent()) == 0 {
			c.mu.Lock()
			c.complete = true
			c.mu.Unlock()
			return
		}
		release()
		select {
		case <-m.life.Done():
			return
		case <-pause:
		}
	}
}

// maySupport reports whether this node may vote for a candidate, itself included, whose log ends
// at last. An outdated node supports only the longest of all logs. That lets a cluster start whose
// nodes were all restored from snapshots of different times.
func (m *Member) maySupport(last uint64) bool {
	c := &m.logCheck
	<-c.asked
	own := m.logIndex()
	c.mu.Lock()
	defer c.mu.Unlock()
	return !outdatedLog(own, c.applied) || c.complete && last >= c.longest
}

// abstainer is Raft's transport without the vote requests that maySupport rejects.
type abstainer struct {
	announcer
	requests chan raft.RPC
}

// RequestVote implements raft.Transport.
func (t abstainer) RequestVote(id raft.ServerID, target raft.ServerAddress, request *raft.RequestVoteRequest, response *raft.RequestVoteResponse) error {
	if !t.e.m.maySupport(request.LastLogIndex) {
		return errAbstains
	}
	return t.announcer.RequestVote(id, target, request, response)
}

// RequestPreVote implements raft.WithPreVote.
func (t abstainer) RequestPreVote(id raft.ServerID, target raft.ServerAddress, request *raft.RequestPreVoteRequest, response *raft.RequestPreVoteResponse) error {
	if !t.e.m.maySupport(request.LastLogIndex) {
		return errAbstains
	}
	return t.announcer.RequestPreVote(id, target, request, response)
}

// Consumer implements raft.Transport.
func (t abstainer) Consumer() <-chan raft.RPC { return t.requests }

// filter passes the requests of peers on to Raft until ctx ends.
func (t abstainer) filter(ctx context.Context) {
	for {
		var rpc raft.RPC
		select {
		case <-ctx.Done():
			return
		case rpc = <-t.announcer.Consumer():
		}
		allowed := true
		switch request := rpc.Command.(type) {
		case *raft.RequestVoteRequest:
			allowed = t.e.m.maySupport(request.LastLogIndex)
		case *raft.RequestPreVoteRequest:
			allowed = t.e.m.maySupport(request.LastLogIndex)
		}
		if !allowed {
			rpc.Respond(nil, errAbstains)
			continue
		}
		select {
		case <-ctx.Done():
			return
		case t.requests <- rpc:
		}
	}
}
