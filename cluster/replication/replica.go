package replication

// replica is the state of a node towards the owner that it follows.
type replica struct {
	hello    Message // began the newest connection; none: Epoch is 0
	agreed   bool    // the log is a prefix of the owner's, as soon as mark is synced
	mark     Mark
	attached bool // the owner has been told: its records are taken
	acked    LSN  // what it was told
}

// Fence returns the first LSN of the epoch that the node follows: the owner serves when that, and so all before it, is committed. 0: it follows none.
func (n *Node) Fence() LSN {
	if s := n.replica.hello.Lineage.Spans; len(s) > 0 {
		return s[len(s)-1].First
	}
	return 0
}

// load is how a node gets a new copy of the volume, if the owner's journal does not go back to where the node stands.
type load struct {
	phase loadPhase
	mark  Mark // emptying: when this is synced, the old copy is void
	lsn   LSN  // loaded: up to here. The copy counts once a lineage says what epoch that is of
}

type loadPhase uint8

const (
	noLoad loadPhase = iota
	emptying
	loading
	loaded
)

// hello begins a connection: promise, cut, answer.
func (n *Node) hello(m *Message) {
	own := n.owner != nil || n.starting != 0
	switch r := &n.replica; {
	case m.Epoch > n.state.Promised:
		n.depose()
		n.state.Promised = m.Epoch
		n.stand()
	case own || m.Epoch == r.hello.Epoch && m.Conn <= r.hello.Conn:
		return // nobody else has this node's epoch; and of two connections the newer one counts
	}
	n.replica = replica{hello: *m}
	n.connect()
}

// connect makes the log a prefix of the owner's.
func (n *Node) connect() {
	r, log := &n.replica, &n.state.Log
	owner := &r.hello.Lineage
	switch {
	case r.hello.Epoch == 0 || n.load.phase == emptying || n.load.phase == loading:
		return
	case n.load.phase == loaded && n.load.lsn >= owner.Base:
		n.state.Log = newLog(n.load.lsn, epochAt(owner.Spans, n.load.lsn))
		n.load, n.synced, n.committed = load{}, n.load.lsn, n.load.lsn
		n.stand()
	}
	switch at := log.common(owner); {
	case at < owner.Base && log.End() > 0: // from here on nobody counts on what the node has
		n.out.Cut = n.cutFor(r.hello.Epoch)
		n.state.Incarnation = n.state.Incarnation.next()
		n.state.Log = Log{}
		if n.cfg.Version != 0 {
			n.verify.pending = true // an earlier disk can arrive at an incarnation that was admitted before
		}
		n.unsynced, n.synced, n.committed, n.recalled = n.unsynced[:0], 0, 0, 0
		n.stand()
		n.load = load{phase: emptying, mark: n.mark}
		return
	case at < owner.Base:
		n.load.phase, n.out.Load = loading, owner.Base
		return
	case at < n.committed:
		n.halt("epoch %d of node %v continues from LSN %d, and %d was committed", r.hello.Epoch, r.hello.From, at, n.committed)
		return
	case at < log.End():
		n.out.Cut = n.cutFor(r.hello.Epoch)
		log.cut(at)
		n.synced, n.recalled = min(n.synced, at), min(n.recalled, at)
		for i := range n.unsynced {
			n.unsynced[i].lsn = min(n.unsynced[i].lsn, at)
		}
		n.stand()
	}
	r.agreed, r.mark = true, n.mark
	n.answer()
}

// Loaded answers Ready.Load: the node's copy of the volume is that of the bucket as of lsn, and durable. e is the epoch of the newest object that was
// read; an older owner does not know all of it.
func (n *Node) Loaded(lsn LSN, e Epoch) {
	if n.load.phase != loading || n.out.Halted != nil {
		return
	}
	n.load = load{phase: loaded, lsn: lsn}
	if e > n.state.Promised {
		n.state.Promised, n.replica = e, replica{}
		n.stand()
	}
	n.connect()
}

// answer tells the owner what is synced.
func (n *Node) answer() {
	r := &n.replica
	if n.load.phase == emptying && n.durable >= n.load.mark {
		n.load = load{}
		n.connect()
		return
	}
	m := Message{Kind: Ack, To: r.hello.From, Epoch: r.hello.Epoch, Conn: r.hello.Conn, LSN: n.synced}
	switch {
	case r.attached && n.synced > r.acked:
	case r.agreed && !r.attached && n.durable >= r.mark:
		r.attached = true
		m.Kind, m.Incarnation = Welcome, n.state.Incarnation
	default:
		return
	}
	r.acked = n.synced
	n.send(m)
}

// take appends records of the owner's. What was lost on the way is left to the next connection.
func (n *Node) take(m *Message) {
	r, log := &n.replica, &n.state.Log
	if !r.attached || m.Epoch != r.hello.Epoch || m.Conn != r.hello.Conn || m.LSN > log.End() {
		return
	}
	if have := log.sum(m.LSN); have != 0 && m.Sum != 0 && have != m.Sum {
		n.halt("LSN %d is another record at node %v", m.LSN, m.From)
		return
	}
	for i, rec := range m.Records {
		end := log.End()
		switch {
		case rec.LSN != m.LSN+LSN(i)+1 || rec.Epoch > m.Epoch || rec.LSN > end && rec.Epoch < max(1, log.epoch(end)):
			return // no owner sends that
		case rec.LSN > end:
			n.write(rec)
		case rec.LSN > log.base && (rec.Sum != log.sum(rec.LSN) || rec.Epoch != log.epoch(rec.LSN)):
			n.halt("LSN %d is another record at node %v", rec.LSN, m.From)
			return
		}
	}
	if n.verify.pending && log.End() >= max(m.Commit, n.Fence()) {
		n.verify = verification{}
	}
	n.committed = max(n.committed, min(m.Commit, log.End()))
	n.out.Object = max(n.out.Object, min(m.Object, n.committed))
}
