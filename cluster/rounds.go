package cluster

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Each append costs every node two syncs and about 24 KB, however many entries it has. So the nodes
// renew their leases in rounds, at the same moment, and the leader appends each round at once. A
// renewal that misses its round costs an append, and nothing else.

// rounds times a node's renewals by the leader's clock.
type rounds struct {
	ahead atomic.Int64 // nanoseconds by which that clock is ahead of this node's
}

// follow takes a reading of the leader's clock. Older releases send none.
func (r *rounds) follow(leader time.Time) {
	if !leader.IsZero() {
		r.ahead.Store(int64(time.Until(leader)))
	}
}

// next returns the time of the renewal after the one that began at last: when the leader's clock
// shows a multiple of the interval. Whatever the clocks show, that is a quarter to five quarters of
// the interval after last.
func (r *rounds) next(last time.Time, interval time.Duration) time.Time {
	latest := last.Add(interval + interval/4)
	shown := latest.Round(0).Add(time.Duration(r.ahead.Load()))
	return latest.Add(-shown.Sub(shown.Truncate(interval)))
}

// gathering holds the renewals of a round at the leader.
type gathering struct {
	mu    sync.Mutex
	round *renewalRound // nil between rounds
}

type renewalRound struct {
	commands  [][]byte
	futures   []raft.ApplyFuture // valid once submitted is closed
	complete  chan struct{}      // closed by the last renewal that is expected
	submitted chan struct{}
}

// submitRenewal is submit, but waits briefly for the renewals of the other nodes that hold a lease.
func (e *engine) submitRenewal(text []byte) raft.ApplyFuture {
	r, place := e.renewals.join(text, e.m.leaseHolders())
	if place > 0 {
		<-r.submitted
		return r.futures[place]
	}
	select {
	case <-r.complete:
	case <-time.After(e.m.opt.Heartbeat / 16):
		e.renewals.end(r)
	}
	for _, command := range r.commands {
		r.futures = append(r.futures, e.submit(command))
	}
	close(r.submitted)
	return r.futures[0]
}

// join adds a command to the current round, and returns its place there.
func (g *gathering) join(command []byte, expected int) (r *renewalRound, place int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.round == nil {
		g.round = &renewalRound{complete: make(chan struct{}), submitted: make(chan struct{})}
	}
	r = g.round
	r.commands = append(r.commands, command)
	if len(r.commands) >= expected {
		g.round = nil
		close(r.complete)
	}
	return r, len(r.commands) - 1
}

// end keeps further commands out of a round.
func (g *gathering) end(r *renewalRound) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.round == r {
		g.round = nil
	}
}

// leaseHolders counts the nodes whose lease has not expired.
func (m *Member) leaseHolders() (n int) {
	for _, l := range m.State().Leases {
		if !l.Expired {
			n++
		}
	}
	return n
}
