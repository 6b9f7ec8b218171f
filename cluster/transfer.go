package cluster

import (
	"errors"
	"sync"

	"github.com/hashicorp/raft"
)

// A transfer of leadership that times out leaves a request in Raft's queue for the follower. The next
// transfer to that follower blocks on the full queue, and the leader refuses all commands meanwhile. If
// its term then ends, the queue is never read, and the node also refuses them whenever it leads again.
// A transfer is therefore repeated only to a follower that has caught up since.

var errStillBehind = errors.New("the next leader has not caught up with the Raft log")

// transfers decides which follower may be offered the leadership.
type transfers struct {
	mu       sync.Mutex
	matched  map[raft.ServerID]logEnd // the last entry that each follower has accepted, with the leader's term
	previous logEnd                   // the leader's term and last entry at the latest attempt
}

// accepted records a request that a follower has accepted.
func (t *transfers) accepted(by raft.ServerID, request *raft.AppendEntriesRequest) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.matched == nil {
		t.matched = map[raft.ServerID]logEnd{}
	}
	if end := (logEnd{request.Term, request.PrevLogEntry + uint64(len(request.Entries))}); t.matched[by].before(end) {
		t.matched[by] = end
	}
}

// begin chooses the most current of at least one candidate, and reports whether it may be asked.
func (t *transfers) begin(leader logEnd, candidates []raft.Server) (raft.Server, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	next := candidates[0]
	for _, x := range candidates[1:] {
		if t.matched[next.ID].before(t.matched[x.ID]) {
			next = x
		}
	}
	if t.previous.term == leader.term && t.matched[next.ID].before(t.previous) {
		return next, false
	}
	t.previous = leader
	return next, true
}

// transfer hands the leadership to one of the candidates.
func (e *engine) transfer(candidates ...raft.Server) raft.Future {
	next, ok := e.transfers.begin(logEnd{e.raft.CurrentTerm(), e.raft.LastIndex()}, candidates)
	if !ok {
		return failedFuture{errStillBehind}
	}
	return e.raft.LeadershipTransferToServer(next.ID, next.Address)
}

type failedFuture struct{ err error }

// Error implements raft.Future.
func (f failedFuture) Error() error { return f.err }
