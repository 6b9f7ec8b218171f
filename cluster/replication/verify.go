package replication

import (
	"maps"
	"slices"
	"time"
)

// verification tracks whether a node's log is known to hold all that the node has acknowledged. A
// disk that was restored from a snapshot does not, although it has the admitted incarnation.
// DESIGN.md has the rules, under "Starting from an earlier disk".
type verification struct {
	pending  bool    // the node must not begin an epoch
	outdated bool    // a peer knows of committed records that the log lacks
	early    Message // the newest Hello that arrived before the first configuration

	// The survey of the peers, while the node is named as the owner.
	epoch   Epoch
	since   time.Duration // when it began, or last found a newer in-sync copy
	answers map[NodeID]answer

	wanted, recorded UnverifiedStart
}

// Tail names the last record of a log.
type Tail struct {
	Epoch Epoch `json:"epoch"`
	LSN   LSN   `json:"lsn"`
}

func (n *Node) tail() Tail {
	epoch, lsn := n.state.Last()
	return Tail{epoch, lsn}
}

// Cut says that a replica has given up the end of its log, or all of it.
type Cut struct {
	Tail Tail  // of the log before
	For  Epoch // of the owner that it follows
	// Committed is the last record that is known to be committed. Later ones may have been too.
	Committed Tail
	// SameData lists the earlier records that only fence records follow. A log that ends at one of
	// them lacks no write.
	SameData []Tail
}

// cutFor describes the log before it is cut for the owner of an epoch.
func (n *Node) cutFor(e Epoch) Cut {
	c, log := Cut{Tail: n.tail(), For: e}, &n.state.Log
	c.Committed = Tail{log.epoch(n.CommitPoint()), n.CommitPoint()}
	for at := log.End(); log.isFence(at); at-- {
		c.SameData = append(c.SameData, Tail{log.epoch(at - 1), at - 1})
	}
	return c
}

// RecallCommitPoint is called after Restarted, with the last CommitPoint that reached the journal. It
// only serves as evidence in a Cut. Unlike a commit of this process, it does not prevent that cut.
func (n *Node) RecallCommitPoint(lsn LSN) { n.recalled = min(lsn, n.state.Log.End()) }

// CommitPoint is Committed, or what the node knew before its restart if that is more.
func (n *Node) CommitPoint() LSN { return max(n.committed, n.recalled) }

// UnverifiedStart describes an owner that goes on although too few in-sync peers have confirmed its
// log. Its JSON is a stored format.
type UnverifiedStart struct {
	After Epoch `json:"after"` // the cluster's epoch before that
	Tail  Tail  `json:"tail"`  // of the owner's log
}

// Lacks reports whether a log would have been found newer, had its node answered in time.
func (s UnverifiedStart) Lacks(t Tail) bool {
	if t.Epoch == s.Tail.Epoch {
		return t.LSN > s.Tail.LSN
	}
	return t.Epoch > s.Tail.Epoch && t.Epoch <= s.After
}

// StartToRecord returns the start that the driver must make known to all replicas, durably. See
// Options.RecordUnverified.
func (n *Node) StartToRecord() (UnverifiedStart, bool) {
	v := &n.verify
	return v.wanted, v.wanted != v.recorded && v.wanted.After == n.cfg.Epoch && n.surveying()
}

// StartRecorded answers StartToRecord.
func (n *Node) StartRecorded(s UnverifiedStart) {
	if wanted, ok := n.StartToRecord(); ok && s == wanted {
		n.verify.recorded = s
		n.conclude()
	}
}

// answer is what a peer's Position said.
type answer struct {
	inc   Incarnation
	last  Epoch // of its last record
	newer bool  // than this node's log
}

// Restarted is called right after New if the state was read from a disk. The node then begins no
// epoch until it has compared its log with those of its peers. The first configuration that it is
// given must have been the newest at some time since the process started.
func (n *Node) Restarted() { n.verify.pending = true }

// promised returns the lowest epoch that the node follows. It begins only higher ones.
func (n *Node) promised() Epoch { return max(n.state.Promised, n.floor) }

// raiseFloor ends the node's part in epochs below e.
func (n *Node) raiseFloor(e Epoch) {
	if e > n.promised() {
		n.floor = e
		n.depose()
	}
}

// postpone keeps a Hello for a restarted node, which cannot tell yet whether its epoch is over.
func (n *Node) postpone(m *Message) {
	early := &n.verify.early
	later := m.Epoch > early.Epoch || m.Epoch == early.Epoch && m.Conn > early.Conn
	if m.Kind == Hello && later {
		*early = *m
	}
}

// configureUnverified replaces the promises that the disk may have lost with the cluster's epoch.
func (n *Node) configureUnverified() {
	early := n.verify.early
	n.verify.early = Message{}
	if len(n.cfg.InSync) == 1 && n.cfg.mayOwn(n.id, n.state.Incarnation) {
		n.verify = verification{} // there is no other copy
	} else {
		n.raiseFloor(n.cfg.Epoch)
	}
	if early.Kind == Hello {
		n.Receive(&early)
	}
}

// surveying reports whether the node would claim the next epoch if it were verified.
func (n *Node) surveying() bool {
	return n.verify.pending && n.cfg.Owner == n.id && n.out.Halted == nil && n.cfg.mayOwn(n.id, n.state.Incarnation)
}

// survey asks the peers for their positions. A newer peer is asked again each time, because it may
// have failed before it could take over.
func (n *Node) survey() {
	v := &n.verify
	if v.epoch != n.cfg.Epoch {
		v.epoch, v.since, v.answers = n.cfg.Epoch, n.now, map[NodeID]answer{}
	}
	n.claimed = n.now
	maps.DeleteFunc(v.answers, func(id NodeID, a answer) bool { return a.newer && n.cfg.mayOwn(id, a.inc) })
	n.conclude()
	for _, id := range n.up {
		n.query(id)
	}
}

func (n *Node) query(id NodeID) {
	_, answered := n.verify.answers[id]
	holder := slices.Contains(n.cfg.Replicas, id) || slices.Contains(n.placement, id)
	if n.surveying() && holder && !answered {
		n.send(Message{Kind: Query, To: id, Epoch: n.cfg.Epoch})
	}
}

// queried answers a Query. An older owner may still count acknowledgements that the sender has
// lost, so it must get no further records into this log.
func (n *Node) queried(m *Message) {
	n.raiseFloor(m.Epoch)
	epoch, lsn := n.state.Last()
	n.send(Message{Kind: Position, To: m.From, Epoch: m.Epoch, Incarnation: n.state.Incarnation, LastEpoch: epoch, LSN: lsn, Commit: n.committed})
}

// compare takes a Position.
func (n *Node) compare(m *Message) {
	v := &n.verify
	if !n.surveying() || m.Epoch != v.epoch {
		return
	}
	epoch, lsn := n.state.Last()
	newer := m.LastEpoch > epoch || m.LastEpoch == epoch && m.LSN > lsn
	v.answers[m.From] = answer{m.Incarnation, m.LastEpoch, newer}
	if newer && m.Commit > lsn && !v.outdated {
		v.outdated, n.out.Outdated = true, true
	}
	n.conclude()
}

// conclude proposes the next owner, if the answers so far decide it.
func (n *Node) conclude() {
	v := &n.verify
	var newer []NodeID
	matched, awaited := 1, false // the node itself counts
	for _, m := range n.cfg.InSync {
		switch a, answered := v.answers[m.Node]; {
		case m.Node == n.id:
		case !answered:
			awaited = awaited || n.awaits(m.Node)
		case a.inc != m.Incarnation:
		case a.newer:
			newer = append(newer, m.Node)
		default:
			matched++
		}
	}
	usable := !v.outdated && n.load.phase == noLoad
	switch {
	case len(newer) > 0:
		next := newer[n.claims%len(newer)]
		n.claims++
		v.since = n.now
		last, _ := n.state.Last()
		whole := usable && n.whole() && v.answers[next].last == last
		n.out.Change, n.out.Newer = &Change{Version: n.cfg.Version, Owner: next, Whole: whole}, next
	case !usable || awaited: // a majority that agrees may have been set back together
	case matched >= majority(len(n.cfg.Replicas)):
		n.verify = verification{}
		n.claim()
	case n.enough(n.respondents()):
		if v.wanted = (UnverifiedStart{n.cfg.Epoch, n.tail()}); n.opt.RecordUnverified && v.wanted != v.recorded {
			return
		}
		n.verify, n.out.Unverified = verification{}, true
		n.claim()
	}
}

// awaits reports whether a silent in-sync peer still has time to answer.
func (n *Node) awaits(id NodeID) bool {
	if slices.Contains(n.up, id) {
		return n.now < n.verify.since+max(n.opt.SlowAfter, 2*n.tolerated) // it needs a lease first
	}
	return n.now < n.verify.since+n.opt.AskAgain
}

// respondents returns this node and those that have answered, in any order.
func (n *Node) respondents() []Member {
	set := []Member{{n.id, n.state.Incarnation}}
	for id, a := range n.verify.answers {
		set = append(set, Member{id, a.inc})
	}
	return set
}

// whole reports whether the named owner's log has all writes acknowledged below quorum: it took
// them itself, or was handed them.
func (n *Node) whole() bool {
	last, _ := n.state.Last()
	return last == n.cfg.Epoch || n.cfg.Whole
}
