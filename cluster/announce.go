package cluster

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"
)

// announcer is Raft's transport, which also tells a follower as soon as its entries are committed.
// Raft itself sends the commit index only with the next entries, or after 50 to 100 ms.
// It records the replies for confirmLeader and transfer. Pipelining is off, so it sees all of them.
type announcer struct {
	*raft.NetworkTransport
	e *engine
}

// AppendEntries implements raft.Transport.
func (t announcer) AppendEntries(id raft.ServerID, target raft.ServerAddress, request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) error {
	number := t.e.confirmed.sent.Add(1)
	sent := time.Now()
	err := t.NetworkTransport.AppendEntries(id, target, request, response)
	if peer, _ := uuid.Parse(string(target)); err != nil && time.Since(sent) >= t.e.m.opt.raftTimeout() {
		t.e.stream.Drop(peer, sent) // the retry must not take another dead connection from the pool
	}
	if err == nil && response.Term == request.Term {
		t.e.confirmed.record(id, confirmation{number, request.Term})
	}
	if err == nil && response.Success {
		t.e.transfers.accepted(id, request)
	}
	if err != nil || !response.Success || len(request.Entries) == 0 || !t.e.running.Load() {
		return err
	}
	if last := request.Entries[len(request.Entries)-1]; last.Index > request.LeaderCommitIndex {
		next := *request
		next.Entries, next.PrevLogEntry, next.PrevLogTerm, next.LeaderCommitIndex = nil, last.Index, last.Term, last.Index
		go t.announce(id, target, &next)
	}
	return nil
}

// announce sends the empty request that Raft would send later, once its commit index is true. Raft
// tolerates any delay, loss or repetition of it.
func (t announcer) announce(id raft.ServerID, target raft.ServerAddress, request *raft.AppendEntriesRequest) {
	ctx, cancel := context.WithTimeout(t.e.m.life, t.e.m.opt.Heartbeat)
	defer cancel()
	if _, err := t.e.m.Watch(ctx, request.LeaderCommitIndex-1); err != nil {
		return
	}
	// Raft keeps three connections per follower, and needs two. Any further one would be dialled anew each time.
	turn, _ := t.e.announcing.LoadOrStore(id, make(chan struct{}, 1))
	select {
	case turn.(chan struct{}) <- struct{}{}:
		defer func() { <-turn.(chan struct{}) }()
	case <-ctx.Done():
		return
	}
	// The term is read last. If it is still that of the request, no other leader's entries were committed.
	if t.e.raft.CommitIndex() >= request.LeaderCommitIndex && t.e.raft.CurrentTerm() == request.Term {
		_ = t.NetworkTransport.AppendEntries(id, target, request, new(raft.AppendEntriesResponse))
	}
}
