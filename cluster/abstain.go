package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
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

// logEnd names the last entry of a log. Older versions do not tell the term, which is then 0.
type logEnd struct{ term, index uint64 }

// before reports whether Raft prefers the other log.
func (e logEnd) before(other logEnd) bool {
	if e.term == other.term || e.term == 0 || other.term == 0 {
		return e.index < other.index
	}
	return e.term < other.term
}

// logEnd returns the end of this node's Raft log.
func (m *Member) logEnd() logEnd {
	end := logEnd{index: m.logIndex()}
	if m.atStart != nil && m.atStart.Index == end.index {
		end.term = m.atStart.Term
	}
	var last raft.Log
	if e := m.engine.Load(); e != nil && e.disk.GetLog(e.raft.LastIndex(), &last) == nil {
		end = logEnd{last.Term, last.Index}
	}
	return end
}

// logCheck collects what the peers remember of this node's Raft log.
type logCheck struct {
	asked chan struct{} // closed when the peers have answered, or have had the time to

	mu       sync.Mutex           // guards what follows
	applied  uint64               // the highest entry that this node is known to have applied
	ends     map[uuid.UUID]logEnd // of the peers' logs
	complete bool                 // all peers have answered
}

// checkLog asks each peer until it answers. A lease ends that, because it needs a current log.
func (m *Member) checkLog() {
	c := &m.logCheck
	release := sync.OnceFunc(func() { close(c.asked) })
	defer release()
	defer time.AfterFunc(max(m.opt.Heartbeat/2, m.opt.StallAfter/4), release).Stop()
	answered := map[uuid.UUID]bool{m.node: true}
	silent := func() []identity.Peer {
		return slices.DeleteFunc(m.peers(), func(p identity.Peer) bool { return answered[p.ID] })
	}
	warn := sync.OnceFunc(func() {
		m.opt.Logger.Warn("this node started from an earlier state of its data directory: it does not vote until it has caught up with the other nodes")
	})
	timeout := max(m.opt.Heartbeat, m.opt.StallAfter/2)
	for m.Lease().From.IsZero() && m.copied.Err() == nil && !m.refused.Load() {
		began := time.Now()
		pause := time.After(m.opt.Heartbeat / 2)
		var round sync.WaitGroup
		for _, p := range silent() {
			round.Go(func() {
				r, ok := m.askProcess(m.life, p.ID, p.Address, timeout)
				if !ok {
					return
				}
				if outdatedLog(m.logIndex(), r.Applied) {
					warn()
				}
				c.mu.Lock()
				defer c.mu.Unlock()
				answered[p.ID] = true
				c.applied, c.ends[p.ID] = max(c.applied, r.Applied), logEnd{r.LogTerm, r.LogIndex}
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
		if time.Since(began) >= timeout { // a busy peer must get through the handshake eventually
			timeout = min(2*timeout, callTimeout)
		}
		select {
		case <-m.life.Done():
			return
		case <-pause:
		}
	}
}

// maySupport reports whether this node may vote for a candidate, itself included, whose log ends
// at last. An outdated node supports only the newest of all logs. That lets a cluster start whose
// nodes were all restored from snapshots of different times.
func (m *Member) maySupport(last logEnd) bool {
	c := &m.logCheck
	<-c.asked
	own := m.logIndex()
	c.mu.Lock()
	defer c.mu.Unlock()
	return !outdatedLog(own, c.applied) || c.complete && c.newerThanLocked(last) == uuid.Nil
}

// newerThanLocked returns the peer with the newest log, or zero if none is newer than end.
func (c *logCheck) newerThanLocked(end logEnd) (newest uuid.UUID) {
	for _, peer := range slices.SortedFunc(maps.Keys(c.ends), func(a, b uuid.UUID) int { return bytes.Compare(a[:], b[:]) }) {
		if end.before(c.ends[peer]) {
			newest, end = peer, c.ends[peer]
		}
	}
	return newest
}

// awaitedNonvoter returns the only node for which this one would vote, if that node cannot stand
// for election. Otherwise it returns zero.
func (m *Member) awaitedNonvoter() uuid.UUID {
	c, own, servers := &m.logCheck, m.logEnd(), m.servers()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.complete || !outdatedLog(own.index, c.applied) || !isVoter(servers, m.node) {
		return uuid.Nil
	}
	newest := c.newerThanLocked(own)
	for peer, end := range c.ends {
		if isVoter(servers, peer) && !end.before(c.ends[newest]) {
			return uuid.Nil
		}
	}
	return newest
}

func isVoter(servers []raft.Server, node uuid.UUID) bool {
	return slices.ContainsFunc(servers, func(s raft.Server) bool { return s.Suffrage == raft.Voter && nodeOf(s) == node })
}

// ErrOutdatedVoters is the reason in the Status of a node whose cluster needs a recovery, although
// all its nodes run. Electing a voter would undo committed changes.
var ErrOutdatedVoters = errors.New("the voters started from outdated copies of their disks, and cannot elect a leader")

// noteDeadlock records whether so many voters await a nonvoter that the others are no majority.
// awaited has what each node has said.
func (m *Member) noteDeadlock(awaited []uuid.UUID) {
	awaited = slices.DeleteFunc(awaited, func(node uuid.UUID) bool { return node == uuid.Nil })
	voters := len(slices.DeleteFunc(slices.Clone(m.servers()), func(s raft.Server) bool { return s.Suffrage != raft.Voter }))
	if len(awaited) == 0 || voters-len(awaited) > voters/2 {
		m.deadlock.Store(nil)
		return
	}
	err := fmt.Errorf(`%w: the node at %s has the newest cluster state, but no vote. Stop all gateways, and run "isergate cluster recover" on that node, with the files of all others`,
		ErrOutdatedVoters, addressOf(m.peers(), awaited[0]))
	if m.deadlock.Swap(&err) == nil {
		m.opt.Logger.Error("the cluster needs a recovery", "err", err)
	}
}

// abstainer is Raft's transport without the vote requests that maySupport rejects.
type abstainer struct {
	announcer
	requests chan raft.RPC
}

// RequestVote implements raft.Transport.
func (t abstainer) RequestVote(id raft.ServerID, target raft.ServerAddress, request *raft.RequestVoteRequest, response *raft.RequestVoteResponse) error {
	if !t.e.m.maySupport(logEnd{request.LastLogTerm, request.LastLogIndex}) {
		return errAbstains
	}
	return t.announcer.RequestVote(id, target, request, response)
}

// RequestPreVote implements raft.WithPreVote.
func (t abstainer) RequestPreVote(id raft.ServerID, target raft.ServerAddress, request *raft.RequestPreVoteRequest, response *raft.RequestPreVoteResponse) error {
	if !t.e.m.maySupport(logEnd{request.LastLogTerm, request.LastLogIndex}) {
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
			allowed = t.e.m.maySupport(logEnd{request.LastLogTerm, request.LastLogIndex})
		case *raft.RequestPreVoteRequest:
			allowed = t.e.m.maySupport(logEnd{request.LastLogTerm, request.LastLogIndex})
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
