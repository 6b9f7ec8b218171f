package replication

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// ErrDiverged means that two logs differ where they must not: a disk, a backup that was put back, or a program is at fault.
var ErrDiverged = errors.New("replication: logs have diverged")

// Options of a Node. Zero values mean the defaults.
type Options struct {
	Window      uint64        // bytes of records on their way to one replica; a larger record goes alone. 8 MiB
	SlowAfter   time.Duration // a replica that owes an answer for longer leaves the in-sync set. 3 s
	ReturnAfter time.Duration // one that has kept up for so long comes back. 10 s
	AskAgain    time.Duration // a change of the configuration whose outcome is not known is proposed again. 1 s

	// RecordUnverified makes a node wait for StartRecorded before it goes on unverified.
	RecordUnverified bool
}

func (o *Options) ensureDefaults() {
	if o.Window == 0 {
		o.Window = 8 << 20
	}
	if o.SlowAfter == 0 {
		o.SlowAfter = 3 * time.Second
	}
	if o.ReturnAfter == 0 {
		o.ReturnAfter = 10 * time.Second
	}
	if o.AskAgain == 0 {
		o.AskAgain = time.Second
	}
}

// Node is the part of one node in the replication of one volume: a replica, or the owner. Its methods take what has happened, and
// Ready says what to do about it. None of them waits, and they may not be called concurrently.
type Node struct {
	id        NodeID
	opt       Options
	state     State  // with what is not synced yet
	cfg       Config // the newest seen
	now       time.Duration
	up        []NodeID      // nodes to which there is a connection
	placement []NodeID      // that shall hold the volume; nil: the replica set
	avoid     []NodeID      // see Avoid
	tolerated time.Duration // see Tolerate

	mark      Mark      // of the newest write
	durable   Mark      // of the newest write that is synced
	unsynced  []written // ends of the log whose writes are not
	synced    LSN       // the journal has synced the log up to here
	committed LSN       // known to be committed: it is never cut
	recalled  LSN       // see RecallCommitPoint

	verify verification
	floor  Epoch // a promise that is not in the journal: a restarted node takes it from the configuration

	replica  replica
	load     load
	owner    *owner        // in epoch state.Promised; nil if another node is
	starting Mark          // of the promise of an epoch of this node's that begins when it is synced; 0: none
	lease    time.Duration // in that epoch, until then
	claimed  time.Duration // when the node last proposed an owner
	claims   int
	heir     NodeID        // gets the volume from an owner that has yielded; none: zero ...
	until    time.Duration // ... if that has happened by then
	next     time.Duration // when Tick has something to do again

	out, spare Ready
}

// written is where the log ended when something was written.
type written struct {
	mark Mark
	lsn  LSN
}

// New returns the state machine of a node that starts. s is what its journal holds, all of it durable, or a State that has nothing but a new
// incarnation. The cluster may hear of the incarnation when the first write is synced. See also Restarted.
func New(id NodeID, s State, opt Options) *Node {
	opt.ensureDefaults()
	n := &Node{id: id, opt: opt, state: s, synced: s.Log.End(), committed: s.Log.base}
	n.stand()
	return n
}

// Ready returns what there is to do since the last call, and where the node stands. It is valid until the next call.
func (n *Node) Ready() *Ready {
	n.assertState()
	r := &n.out
	if o := n.owner; o != nil {
		r.Epoch, r.Serving, r.Fence = o.epoch, o.serving(), o.fence
		if r.Serving && n.now < n.lease {
			r.Committed, r.ReadUntil = o.news.commit, n.lease
		}
	}
	n.out, n.spare = n.spare, n.out
	clear(n.out.Writes)
	clear(n.out.Messages)
	n.out = Ready{Writes: n.out.Writes[:0], Messages: n.out.Messages[:0], Object: n.spare.Object, Halted: n.spare.Halted}
	return &n.spare
}

// Tick tells the time: monotonic, from any origin, and running while the machine sleeps. Call it before other methods after each wait, and
// ten times in Options.AskAgain unless the node is Idle.
func (n *Node) Tick(now time.Duration) {
	n.now = max(n.now, now)
	if n.now < n.next {
		return
	}
	n.next = n.now + n.opt.AskAgain/10
	switch {
	case n.owner != nil:
		n.review()
	case n.now >= n.claimed+n.opt.AskAgain:
		n.claim()
	}
}

// Idle reports whether Tick has nothing to do, at any time, until another method is called.
func (n *Node) Idle() bool {
	o := n.owner
	if o == nil {
		return n.cfg.Owner != n.id
	}
	for i := range o.peers {
		p := &o.peers[i]
		if p.streaming && (p.acked < n.state.Log.End() || p.told != o.news || !slices.Contains(n.cfg.InSync, Member{p.id, p.inc}) && !n.avoids(p.id)) {
			return false
		}
		if !p.streaming && slices.ContainsFunc(n.cfg.InSync, func(m Member) bool { return m.Node == p.id }) {
			return false
		}
	}
	return o.serving() && o.change.set == nil && n.better() == nil
}

// Configured tells a configuration that the cluster has agreed on. Old ones do no harm.
func (n *Node) Configured(c Config) {
	if c.Version <= n.cfg.Version {
		return
	}
	n.cfg = c
	if n.verify.pending {
		n.configureUnverified()
	}
	if c.Epoch > n.promised() {
		n.depose()
		n.heir = NodeID{}
		if c.Owner == n.id && c.mayOwn(n.id, n.state.Incarnation) && n.out.Halted == nil {
			n.replica = replica{}
			n.state.Promised = c.Epoch
			n.stand()
			n.starting, n.lease = n.mark, 0
		}
	}
	if n.owner != nil {
		n.owner.change = change{} // what was proposed has happened, or never will
		n.attend()
		n.settle()
	}
	n.claim()
}

// claim proposes the next epoch if this node is to be the owner and cannot begin the present one: that ended with the process that began it. If this node
// may not own the volume any more, it proposes the others in turn. After Yield it first proposes the heir.
func (n *Node) claim() {
	if n.cfg.Owner != n.id || n.owner != nil || n.starting != 0 {
		return
	}
	if n.surveying() {
		n.survey()
		return
	}
	next := n.id
	if n.now < n.until && slices.ContainsFunc(n.cfg.InSync, func(m Member) bool { return m.Node == n.heir }) {
		next = n.heir
	} else if n.out.Halted != nil || !n.cfg.mayOwn(n.id, n.state.Incarnation) {
		others := slices.DeleteFunc(slices.Clone(n.cfg.InSync), func(m Member) bool { return m.Node == n.id })
		// If no member may own the volume, it comes straight back. Tick then passes it on.
		if tooSoon := n.claims > 0 && n.now < n.claimed+n.opt.AskAgain; tooSoon || len(others) == 0 {
			return
		}
		next = others[n.claims%len(others)].Node
		n.claims++
	}
	n.claimed = n.now
	n.out.Change = &Change{Version: n.cfg.Version, Owner: next, Whole: next == n.id && n.whole()}
}

// Yield ends the epoch of an owner, in favour of another node of the in-sync set: from here on this one acknowledges nothing and answers no read. If the other has not become the
// owner within AskAgain, this one proposes itself for the next epoch, as after a restart. A node that is not the owner has nothing to give.
func (n *Node) Yield(to NodeID) {
	if n.owner == nil {
		return
	}
	n.depose()
	n.heir, n.until = to, n.now+n.opt.AskAgain
	n.claim()
}

// Place names the nodes that shall hold the volume. An owner brings them in sync, and then drops others from the set.
func (n *Node) Place(nodes []NodeID) {
	n.placement = nodes
	if n.owner != nil {
		n.attend()
	}
}

// Avoid names slow nodes. An owner keeps them out of the in-sync set while the other members are a
// majority and keep up. They still receive records, so they can return as soon as they are needed.
func (n *Node) Avoid(nodes []NodeID) { n.avoid = nodes }

// Tolerate gives replicas at least d to answer, instead of Options.SlowAfter. It is for times in
// which all disks are slow.
func (n *Node) Tolerate(d time.Duration) { n.tolerated = d }

func (n *Node) slowAfter() time.Duration { return max(n.opt.SlowAfter, n.tolerated) }

// Leased tells an owner that it may acknowledge writes and answer reads in its epoch until the clock of Tick is at until. The cluster sees to it that no
// other node may at the same time.
func (n *Node) Leased(e Epoch, until time.Duration) {
	if e == n.state.Promised {
		n.lease = max(n.lease, until)
	}
}

// LimitLease takes back what Leased has granted beyond a time.
func (n *Node) LimitLease(until time.Duration) { n.lease = min(n.lease, until) }

// Connected tells that messages reach another node from now on. Those from before may be lost. If messages are lost later, Connected comes again.
func (n *Node) Connected(to NodeID) {
	if !slices.Contains(n.up, to) {
		n.up = append(n.up, to)
	}
	if p := n.peer(to); p != nil {
		n.greet(p)
	}
	n.query(to)
}

// Disconnected tells that messages do not reach another node.
func (n *Node) Disconnected(from NodeID) {
	n.up = slices.DeleteFunc(n.up, func(id NodeID) bool { return id == from })
	if p := n.peer(from); p != nil {
		p.conn, p.streaming = 0, false
	}
}

// Committed returns up to where the node knows its log to be committed.
func (n *Node) Committed() LSN { return n.committed }

// Absent tells that another node is not there: that it has ended, for example, or that the cluster has not heard of it for as long as a lease lasts. It leaves the in-sync set without
// the time that a silent one has.
func (n *Node) Absent(id NodeID) {
	if p := n.peer(id); p != nil && !p.streaming && !n.slow(p, n.slowAfter()) {
		p.pace.since, n.next = n.now-n.slowAfter()-1, 0
	}
}

// Receive takes a message. Of the records of an Append those are needed that the next Ready has in Writes.
func (n *Node) Receive(m *Message) {
	switch {
	case n.out.Halted != nil:
	case n.verify.pending && n.cfg.Version == 0:
		n.postpone(m)
	case m.Kind == Refuse:
		if n.owner != nil && m.Epoch > n.owner.epoch {
			n.depose()
		}
	case m.Epoch < n.promised():
		if m.Kind == Hello || m.Kind == Append {
			n.send(Message{Kind: Refuse, To: m.From, Epoch: n.promised()})
		}
	case m.Kind == Hello:
		n.hello(m)
	case m.Kind == Append:
		n.take(m)
	case m.Kind == Welcome || m.Kind == Ack:
		n.answered(m)
	case m.Kind == Query:
		n.queried(m)
	case m.Kind == Position:
		n.compare(m)
	}
}

// Synced tells that the journal has synced the write with this mark, and so all before it.
func (n *Node) Synced(m Mark) {
	n.durable = max(n.durable, m)
	i := 0
	for ; i < len(n.unsynced) && n.unsynced[i].mark <= m; i++ {
		n.synced = n.unsynced[i].lsn
	}
	n.unsynced = n.unsynced[:copy(n.unsynced, n.unsynced[i:])]
	switch {
	case n.out.Halted != nil:
	case n.owner != nil:
		n.settle()
	case n.starting != 0 && n.durable >= n.starting:
		n.begin()
	default:
		n.answer()
	}
}

// Release gives up the records up to lsn, as far as they are committed: the node's copy of the volume has them, and so has the bucket. It returns up to where they are given up now.
// The next Ready has a standing in Writes, in any case. Once the journal has synced it, it may drop what it wrote before that and before its first record behind the LSN returned.
func (n *Node) Release(lsn LSN) LSN {
	if o := n.owner; o != nil { // only committed records are uploaded, which a restarted owner has forgotten
		n.committed = max(n.committed, min(lsn, o.news.object, o.fence-1, n.synced))
	}
	n.state.Log.release(min(lsn, n.committed))
	n.stand()
	n.released()
	return n.state.Log.base
}

// stand has the journal say where the node stands.
func (n *Node) stand() {
	n.mark++
	n.out.Writes = append(n.out.Writes, Write{Mark: n.mark, Standing: n.state.standing()})
}

// write appends a record.
func (n *Node) write(r Record) {
	n.mark++
	n.state.Log.add(r)
	n.unsynced = append(n.unsynced, written{n.mark, r.LSN})
	n.out.Writes = append(n.out.Writes, Write{Mark: n.mark, Record: r})
}

func (n *Node) send(m Message) {
	m.From = n.id
	n.out.Messages = append(n.out.Messages, m)
}

func (n *Node) halt(format string, args ...any) {
	n.depose()
	n.replica = replica{}
	n.out.Halted = fmt.Errorf("%w: "+format, append([]any{ErrDiverged}, args...)...)
}

// depose ends the node's epoch, or keeps it from beginning.
func (n *Node) depose() { n.owner, n.starting = nil, 0 }
