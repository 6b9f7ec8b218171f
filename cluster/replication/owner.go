package replication

import (
	"math"
	"slices"
)

// owner is the state of a node in an epoch of its own.
type owner struct {
	epoch  Epoch
	fence  LSN  // the epoch's first record
	news   news // for the replicas
	conns  uint64
	peers  []peer
	change change
}

// news is what replicas learn beside records.
type news struct {
	commit LSN // synced on all of the set in force
	object LSN // in the bucket
}

// peer is what an owner knows of another replica.
type peer struct {
	id        NodeID
	conn      uint64 // the newest connection: answers on others do not count
	streaming bool   // the replica has answered on it, and takes records
	inc       Incarnation
	acked     LSN  // synced there, under inc
	sent      LSN  // on its way, on this connection
	told      news // likewise
	pace      pace
}

// begin starts the epoch that was promised: a fence record, and a connection to each replica.
func (n *Node) begin() {
	n.starting = 0
	n.owner = &owner{epoch: n.state.Promised, fence: n.state.Log.End() + 1}
	n.write(Record{Epoch: n.owner.epoch, LSN: n.owner.fence})
	n.attend()
}

// attend sees to the nodes that have the volume or shall have it, and to no others.
func (n *Node) attend() {
	o, wanted := n.owner, append(slices.Clone(n.cfg.Replicas), n.placement...)
	o.peers = slices.DeleteFunc(o.peers, func(p peer) bool { return !slices.Contains(wanted, p.id) })
	for _, id := range wanted {
		if id == n.id || n.peer(id) != nil {
			continue
		}
		o.peers = append(o.peers, peer{id: id, pace: pace{since: n.now, steady: n.now}})
		if slices.Contains(n.up, id) {
			n.greet(n.peer(id))
		}
	}
}

// peer returns what this node, as the owner, knows of another one; nil if it is not the owner, or the other no replica.
func (n *Node) peer(id NodeID) *peer {
	if n.owner != nil {
		for i := range n.owner.peers {
			if p := &n.owner.peers[i]; p.id == id {
				return p
			}
		}
	}
	return nil
}

// Append puts a new record into the owner's journal and on its way to all replicas. It sets Epoch and LSN, and returns the LSN; or false if the
// node does not serve the volume (Ready.Serving).
func (n *Node) Append(r Record) (LSN, bool) {
	o := n.owner
	if o == nil || !o.serving() {
		return 0, false
	}
	r.Epoch, r.LSN = o.epoch, n.state.Log.End()+1
	n.write(r)
	for i := range o.peers {
		n.stream(&o.peers[i])
	}
	return r.LSN, true
}

// serving: the fence record, and so all below it, is committed.
func (o *owner) serving() bool { return o.news.commit >= o.fence }

// Stored tells the owner that the bucket has all records up to lsn. The replicas hear of it.
func (n *Node) Stored(lsn LSN) {
	if o := n.owner; o != nil {
		o.news.object = max(o.news.object, lsn)
	}
}

// greet begins a connection.
func (n *Node) greet(p *peer) {
	o := n.owner
	o.conns++
	p.conn, p.streaming = o.conns, false
	n.send(Message{Kind: Hello, To: p.id, Epoch: o.epoch, Conn: p.conn, Lineage: n.state.Log.lineage()})
}

// answered takes a Welcome or an Ack.
func (n *Node) answered(m *Message) {
	p, log := n.peer(m.From), &n.state.Log
	if p == nil || m.Epoch != n.owner.epoch || m.Conn != p.conn {
		return
	}
	behind := p.acked < n.owner.fence
	switch {
	case m.Kind == Welcome && !p.streaming && m.LSN < log.base:
		n.greet(p) // the journal has given up what comes next
		return
	case m.Kind == Welcome && !p.streaming && m.LSN <= log.End():
		p.streaming, p.inc, p.acked, p.sent, p.told = true, m.Incarnation, m.LSN, m.LSN, news{}
	case m.Kind == Ack && p.streaming && m.LSN <= p.sent:
		p.acked = max(p.acked, m.LSN)
	default:
		return
	}
	n.settle()
	n.stream(p)
	if behind && p.acked >= n.owner.fence && len(n.cfg.Replicas) == 1 {
		n.review() // a new volume waits for its second replica, so do not wait for a tick
	}
}

// settle moves the commit point to what is synced on all of the set in force: old and new while a change is under way.
func (n *Node) settle() {
	o := n.owner
	o.news.commit = max(o.news.commit, min(n.held(n.cfg.InSync), n.held(o.change.set)))
	n.committed = max(n.committed, o.news.commit)
}

// held returns up to where every member of a set has synced, under the incarnation with which it is in the set.
func (n *Node) held(set []Member) LSN {
	all := LSN(math.MaxUint64)
	for _, m := range set {
		var lsn LSN
		if m.Node == n.id {
			lsn = n.synced
		} else if p := n.peer(m.Node); p != nil && p.inc == m.Incarnation {
			lsn = p.acked
		}
		all = min(all, lsn)
	}
	return all
}

// Copies returns how many members of the in-sync set the owner can rely on, including itself. Each
// holds every committed record.
func (n *Node) Copies() (copies int) {
	for _, m := range n.cfg.InSync {
		if p := n.peer(m.Node); m.Node == n.id || p != nil && !n.missing(p) {
			copies++
		}
	}
	return copies
}

// missing reports whether a replica has not answered Hello in time, or is not the copy that was
// admitted. Such a replica stays in the in-sync set while that would be too small without it.
func (n *Node) missing(p *peer) bool {
	if !p.streaming {
		return n.slow(p, n.slowAfter())
	}
	return !slices.Contains(n.cfg.InSync, Member{p.id, p.inc})
}

// stream sends a replica what the window lets through.
func (n *Node) stream(p *peer) {
	log := &n.state.Log
	n.measure(p)
	if !p.streaming || p.sent == log.End() {
		return
	}
	under := log.upTo(p.sent) - log.upTo(p.acked)
	last := log.fit(p.sent, n.opt.Window-min(n.opt.Window, under))
	if last == p.sent && p.sent == p.acked {
		last++ // larger than the window
	}
	if last > p.sent {
		n.tell(p, last)
	}
}

// tell sends a replica the records up to last, if there are any, and the news.
func (n *Node) tell(p *peer, last LSN) {
	o := n.owner
	n.send(Message{
		Kind: Append, To: p.id, Epoch: o.epoch, Conn: p.conn,
		LSN: p.sent, Last: last, Sum: n.state.Log.sum(p.sent), Commit: o.news.commit, Object: o.news.object,
	})
	p.sent, p.told = last, o.news
}

// released begins connections anew for which the journal does not have the next record any more.
func (n *Node) released() {
	if o := n.owner; o != nil {
		for i := range o.peers {
			if p := &o.peers[i]; p.streaming && p.sent < n.state.Log.base {
				n.greet(p)
			}
		}
	}
}

// InFlight returns the last record that a replica has acknowledged, and the bytes sent to it since.
func (n *Node) InFlight(to NodeID) (acked LSN, bytes uint64) {
	p, log := n.peer(to), &n.state.Log
	if p == nil || !p.streaming {
		return 0, 0
	}
	return p.acked, log.upTo(p.sent) - log.upTo(p.acked)
}

// Progress says how far a replica is, for people, and for who decides how long a journal is kept.
type Progress struct {
	Node      NodeID
	Synced    LSN  // as far as is known
	Streaming bool // it takes records
	InSync    bool
	Missing   bool // it does not count for Copies, even if the in-sync set names it
	Leaving   bool // a proposal to drop it from the in-sync set may still take effect
}

// Progress returns how far the other replicas are; nil unless this node is the owner.
func (n *Node) Progress() []Progress {
	if n.owner == nil {
		return nil
	}
	all := make([]Progress, len(n.owner.peers))
	for i, p := range n.owner.peers {
		self, proposed := Member{p.id, p.inc}, n.owner.change.set
		inSync := slices.Contains(n.cfg.InSync, self)
		leaving := inSync && proposed != nil && !slices.Contains(proposed, self)
		all[i] = Progress{p.id, p.acked, p.streaming, inSync, n.missing(&p), leaving}
	}
	return all
}
