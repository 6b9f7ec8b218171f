package cluster

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cluster/meta"
)

// slowLeaderFactor is how much slower than a majority the leader's log must be before it yields.
const slowLeaderFactor = 4

// yieldWhileSlow hands the leadership on whenever this node's log alone is too slow for the lease.
// Every renewal passes that disk.
func (e *engine) yieldWhileSlow() {
	m := e.m
	tick := time.NewTicker(m.opt.tick())
	defer tick.Stop()
	var retryAt time.Time
	for {
		select {
		case <-e.ctx.Done():
			return
		case <-tick.C:
		}
		if e.raft.State() != raft.Leader || time.Now().Before(retryAt) {
			continue
		}
		own := m.pace.log.sustained()
		if Pace(own).Lease(0) <= m.opt.Lease {
			continue
		}
		successors := m.fasterVoters(own / slowLeaderFactor)
		if len(successors) == 0 {
			continue
		}
		e.yielding.Store(true) // each further append would delay the transfer
		ctx, cancel := m.WithCommitTimeout(e.ctx, m.opt.Lease)
		err := await(ctx, func() raft.Future { return e.transfer(successors...) })
		cancel()
		e.yielding.Store(false)
		retryAt = time.Now().Add(2 * m.opt.Lease)
		m.opt.Logger.Warn("giving up the leadership, because this node's disk is slow", "sync", own.Round(time.Millisecond), "err", err)
	}
}

// fasterVoters returns the voters that may lead and have just synced within a limit. It returns none
// unless those that have synced so fast are a majority.
func (m *Member) fasterVoters(limit time.Duration) []raft.Server {
	s, slow := m.State(), m.Slow()
	voters := slices.DeleteFunc(slices.Clone(m.servers()), func(x raft.Server) bool { return x.Suffrage != raft.Voter })
	majority := len(voters)/2 + 1
	m.pace.mu.Lock()
	defer m.pace.mu.Unlock()
	fast := slices.DeleteFunc(voters, func(x raft.Server) bool {
		p := m.pace.peers[nodeOf(x)]
		return nodeOf(x) == m.node || !m.paceIsCurrent(p) || p.slowest() > limit
	})
	if len(fast) < majority {
		return nil
	}
	return slices.DeleteFunc(fast, func(x raft.Server) bool { // those would hand the leadership back
		n := s.Node(nodeOf(x))
		_, judged := slow[nodeOf(x)]
		return n == nil || n.State != meta.Up || n.InMaintenance() || judged
	})
}
