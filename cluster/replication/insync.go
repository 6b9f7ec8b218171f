package replication

import (
	"math"
	"slices"
	"time"
)

// change is a proposal of the owner's for the next in-sync set. Its outcome shows in the version of the configuration only: until that
// moves on the proposal may still take effect, whatever was heard of it, and the old set and the new one are both in force.
type change struct {
	set     []Member // nil: none
	givenUp bool     // it is not wanted any more: the version is to move on without it
	asked   time.Duration
}

// pace tells whether a replica keeps up. Now and then it is noted where the log ends, and when: up to there the replica owes an answer.
type pace struct {
	due    LSN
	since  time.Duration // when it last owed nothing older
	steady time.Duration // it has kept up from then on
	owed   bool          // it lacked due when that was noted
	took   time.Duration // how long it owed the answer before that

	returns  int           // how often it has come back, each time soon after the last
	returned time.Duration // when it last did
}

// A replica that leaves again and again waits twice as long from its third return on, up to
// 2^maxReturnDoublings times ReturnAfter. One that has stayed for relapseFactor times ReturnAfter
// starts afresh.
const (
	maxReturnDoublings = 3
	relapseFactor      = 12
)

// relapses returns how often a replica has come back only to leave again soon.
func (n *Node) relapses(p *peer) int {
	if p.pace.steady > p.pace.returned+relapseFactor*n.opt.ReturnAfter {
		return 0
	}
	return p.pace.returns
}

// returnAfter returns how long a replica must keep up before it comes back.
func (n *Node) returnAfter(p *peer) time.Duration {
	return n.opt.ReturnAfter << min(max(n.relapses(p)-1, 0), maxReturnDoublings)
}

// noteReturn counts the return of the replica that a proposed set brings back after it fell behind.
func (n *Node) noteReturn(set []Member) {
	for _, m := range set {
		p := n.peer(m.Node)
		comesBack := p != nil && slices.Contains(n.cfg.Replicas, m.Node) && !slices.Contains(n.cfg.InSync, m)
		if comesBack && p.pace.steady > p.pace.returned {
			p.pace.returns, p.pace.returned = n.relapses(p)+1, n.now
		}
	}
}

// measure brings a replica's pace up to date.
func (n *Node) measure(p *peer) {
	if !p.streaming || p.acked < p.pace.due {
		return
	}
	p.pace.took = n.owing(p)
	p.pace.due, p.pace.since = n.state.Log.End(), n.now
	p.pace.owed = p.acked < p.pace.due
}

// owing returns how long a replica has owed an answer.
func (n *Node) owing(p *peer) time.Duration {
	if !p.pace.owed {
		return 0
	}
	return n.now - p.pace.since
}

// CommonLag returns how long even the fastest replica of the in-sync set takes to answer an owner.
// It is 0 unless there are two to compare.
func (n *Node) CommonLag() time.Duration {
	least, compared := time.Duration(math.MaxInt64), 0
	for _, m := range n.cfg.InSync {
		if p := n.peer(m.Node); p != nil && p.streaming {
			least = min(least, max(p.pace.took, n.owing(p)))
			compared++
		}
	}
	if compared < 2 {
		return 0
	}
	return least
}

// slow reports whether a replica, or the connection to it, has been behind for longer than d.
func (n *Node) slow(p *peer, d time.Duration) bool { return n.now-p.pace.since > d }

// review looks after the replicas, and proposes a change of the in-sync set if one is due.
func (n *Node) review() {
	o := n.owner
	for i := range o.peers {
		p := &o.peers[i]
		n.measure(p)
		if !p.streaming || n.slow(p, n.slowAfter()/2) {
			p.pace.steady = n.now
		}
		if p.streaming && p.told != o.news {
			n.tell(p, p.sent)
		}
	}
	c := &o.change
	switch {
	case c.set == nil:
		if c.set = n.better(); c.set == nil {
			return
		}
		n.noteReturn(c.set)
	case !c.givenUp && !n.feasible(c.set):
		c.givenUp = true
	case n.now < c.asked+n.opt.AskAgain:
		return
	}
	c.asked = n.now
	set := c.set
	if c.givenUp {
		set = n.cfg.InSync
	}
	n.out.Change = &Change{Version: n.cfg.Version, InSync: set}
}

// better returns the in-sync set that should follow the one in force; nil if that is as it should be. One member changes at a time. The set in force itself is returned
// if the cluster then takes nodes out of the replica set.
func (n *Node) better() []Member {
	o, set, stuck := n.owner, n.cfg.InSync, false
	moved := n.placement != nil && !slices.ContainsFunc(n.placement, func(id NodeID) bool {
		return !slices.ContainsFunc(set, func(m Member) bool { return m.Node == id && (id == n.id || n.keepsUp(m)) })
	})
	for i, m := range set {
		slow := !n.keepsUp(m)
		if m.Node == n.id || !slow && !n.avoids(m.Node) && !(moved && !n.placed(m.Node)) {
			continue
		}
		if next := slices.Delete(slices.Clone(set), i, i+1); n.enough(next) {
			return next
		}
		stuck = stuck || slow // nothing is committed until another one has come
	}
	for i := range o.peers {
		p := &o.peers[i]
		m := Member{p.id, p.inc}
		if !p.streaming || !n.placed(p.id) || slices.Contains(set, m) || !n.keepsUp(m) || n.avoids(p.id) {
			continue
		}
		if fresh := !slices.Contains(n.cfg.Replicas, p.id); !stuck && !fresh && n.now < p.pace.steady+n.returnAfter(p) { // a new replica has never left
			continue
		}
		if p.acked < max(o.fence, o.news.commit) { // it has to hold all that may be committed without it
			continue
		}
		next := slices.DeleteFunc(slices.Clone(set), func(old Member) bool { return old.Node == m.Node })
		return append(next, m)
	}
	if n.replicas(set) < len(n.cfg.Replicas) {
		return set
	}
	return nil
}

// avoids reports whether a replica is slow and the in-sync set can do without it: the other members
// are a majority, keep up, and are not about to be replaced.
func (n *Node) avoids(id NodeID) bool {
	if !slices.Contains(n.avoid, id) || !slices.Contains(n.cfg.Replicas, id) {
		return false // a node becomes a replica only by entering the set
	}
	others := 0
	for _, m := range n.cfg.InSync {
		if m.Node == id {
			continue
		}
		if !n.placed(m.Node) || m.Node != n.id && !n.keepsUp(m) {
			return false
		}
		others++
	}
	return others >= majority(max(len(n.cfg.Replicas), len(n.placement)))
}

// replicas returns how many replicas there are when the cluster has agreed on a set: nodes that are neither in it nor to hold the volume are none any more, once all that are to hold it are replicas.
func (n *Node) replicas(set []Member) int {
	in := func(id NodeID) bool { return slices.ContainsFunc(set, func(m Member) bool { return m.Node == id }) }
	spread := !slices.ContainsFunc(n.placement, func(id NodeID) bool { return !in(id) && !slices.Contains(n.cfg.Replicas, id) })
	all := 0
	for _, id := range n.cfg.Replicas {
		if !spread || n.placed(id) || in(id) {
			all++
		}
	}
	for _, m := range set {
		if !slices.Contains(n.cfg.Replicas, m.Node) {
			all++
		}
	}
	return all
}

// enough reports whether a set is a majority of the replicas that there are with it.
func (n *Node) enough(set []Member) bool { return len(set) >= majority(n.replicas(set)) }

// placed reports whether a node shall hold the volume.
func (n *Node) placed(id NodeID) bool { return n.placement == nil || slices.Contains(n.placement, id) }

// keepsUp reports whether a node is not slow, and holds what it was admitted with, as far as it has said.
func (n *Node) keepsUp(m Member) bool {
	p := n.peer(m.Node)
	return p != nil && !n.slow(p, n.slowAfter()) && (p.inc == m.Incarnation || p.inc == Incarnation{})
}

// feasible reports whether the cluster can still agree on a set, and the members that it would bring in still keep up and are still wanted.
func (n *Node) feasible(set []Member) bool {
	return n.enough(set) && !slices.ContainsFunc(set, func(m Member) bool {
		return !slices.Contains(n.cfg.InSync, m) && !(n.keepsUp(m) && n.placed(m.Node))
	})
}
