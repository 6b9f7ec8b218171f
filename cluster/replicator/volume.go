package replicator

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
)

var (
	_ cache.BatchReplicator = (*Volume)(nil)
	_ cache.Evictable       = (*Volume)(nil)
	_ cache.HeaderSource    = (*Volume)(nil)
	_ cache.Renewer         = (*Volume)(nil)
	_ cache.Waker           = (*Volume)(nil)
)

// Volume is the part of this node in the replication of one volume: it runs the volume's replication.Node. It implements cache.Replicator, whose methods may be called concurrently.
type Volume struct {
	r       *Replicator
	id      uuid.UUID
	replica Replica
	journal replication.Incarnation
	stream  int // carries its records to each peer

	serving atomic.Uint64 // epoch, for Current
	awake   atomic.Bool   // it is in Replicator.awake
	round   uint64        // the last one that chose it; only Replicator.run uses it

	mu      sync.Mutex // guards all below
	node    *replication.Node
	clock   clock
	now     time.Duration       // that the node was told last
	config  *meta.Configuration // likewise; nil while the cluster does not know the volume
	record  *meta.Volume
	version uint64        // of its configuration
	places  []uuid.UUID   // of its placement
	lease   cluster.Lease // of this node, and until when the clock says that it holds
	until   time.Duration
	askAt   time.Duration // the owners are to say Hello; 0: they need not
	lanes   []*lane       // to replicas that are connected, and, for answers, to owners
	queuing bool          // Queue is running

	epoch     replication.Epoch // that the replica was told to serve; 0: none
	committed replication.LSN   // that it was told in this epoch
	object    replication.LSN   // that it was told
	copies    copies
	journaled journaledCommit
	halted    bool
	lapsed    bool // the replica was told that the lease has run out

	last    replication.LSN   // that was written in this epoch
	heir    uuid.UUID         // gets the volume as soon as all is committed, ...
	hurry   time.Duration     // ... or at this time; no write is taken until then. Zero: the volume stays
	stays   time.Duration     // at least until this time: handing it over took too long
	given   replication.Epoch // the newest epoch that ended so
	renews  replication.Epoch // is to end in favour of this node: Renew
	whole   bool              // everything was committed when it did
	retires bool              // the volume is to be handed over to anybody: Replicator.Retire
	ended   replication.Epoch // the newest epoch to which this node has appended an end record
	resumes time.Duration     // an epoch that was ended for a leaving peer is not given up before
	awaited replication.Epoch // whose end record Replicator.AwaitEnds waits for, or 0

	change    *replication.Change // to be proposed next
	proposing bool
	starting  bool // the node has become the owner, and its epoch has not begun

	broken error // of the journal: what the node holds does not count any more
	closed bool
	users  int // who call the replica without mu
	left   sync.Cond
}

func newVolume(r *Replicator, id uuid.UUID, replica Replica, held cache.Held) *Volume {
	v := &Volume{r: r, id: id, replica: replica, journal: replica.JournalIncarnation(), askAt: -1}
	v.stream = streamOf(id, r.opt.Streams)
	v.left.L = &v.mu
	v.copies.counter, _ = replica.(copyCounter)
	v.journaled.keeper, _ = replica.(commitKeeper)
	if s := stateOf(&held); s.Incarnation != (replication.Incarnation{}) {
		v.begin(s)
	}
	return v
}

// Last returns the identity of what a journal holds of a volume, and its newest record: see replication.State.Last.
func Last(held cache.Held) (incarnation uuid.UUID, epoch uint64, lsn cache.LSN) {
	s := stateOf(&held)
	e, at := s.Last()
	return uuid.UUID(s.Incarnation), uint64(e), cache.LSN(at)
}

// stateOf says where a node stands whose journal holds that.
func stateOf(h *cache.Held) (s replication.State) {
	p := &h.Standing
	if p.Incarnation == [16]byte{} {
		return s
	}
	stood := false
	stand := func() {
		s.Apply(&replication.Write{Standing: &replication.Standing{
			Incarnation: p.Incarnation, Promised: replication.Epoch(p.Promised),
			Base: replication.LSN(p.Base), BaseEpoch: replication.Epoch(p.BaseEpoch), End: replication.LSN(p.End),
		}})
		stood = true
	}
	for _, r := range h.Records {
		if r.LSN > p.End && !stood {
			stand()
		}
		s.Apply(&replication.Write{Record: replication.Record{Epoch: replication.Epoch(r.Epoch), LSN: replication.LSN(r.LSN), Bytes: r.Bytes, Sum: r.Digest}})
	}
	if !stood {
		stand()
	}
	return s
}

func (v *Volume) begin(s replication.State) {
	v.node = replication.New(replication.NodeID(v.r.self), s, v.r.opt.Protocol)
	v.version, v.places, v.config, v.record = 0, nil, nil, nil
	for _, l := range v.lanes {
		if l.conn.owner {
			v.node.Connected(replication.NodeID(l.conn.peer))
		}
	}
}

// Append implements cache.Replicator.
func (v *Volume) Append(e cache.Entry) error {
	var room [4]*conn
	to := room[:0]
	v.mu.Lock()
	lead, err := v.append(e)
	if lead.Due() { // the caller waits for the journal now: what the writers were not woken for goes out first
		for _, l := range v.lanes {
			if l.conn.owner {
				to = append(to, l.conn)
			}
		}
	}
	v.mu.Unlock()
	for _, c := range to {
		c.help()
	}
	return err
}

func (v *Volume) append(e cache.Entry) (lead journal.Lead, err error) {
	now := time.Now()
	if !v.tick(now) || !v.serves(now) || v.heir != uuid.Nil {
		return lead, v.refusal()
	}
	lsn, ok := v.node.Append(replication.Record{Bytes: e.Bytes(), Sum: e.Digest(), Data: e})
	if !ok {
		v.work(now)
		return lead, cache.ErrStandby
	}
	v.last = lsn
	if lead = v.journaling(now, nil, !v.queuing); lead.Due() {
		return lead, nil
	}
	return lead, v.broken
}

func (v *Volume) refusal() error {
	if v.broken != nil {
		return v.broken
	}
	return cache.ErrStandby
}

// Synced implements cache.Replicator.
func (v *Volume) Synced(mark uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if now := time.Now(); v.broken == nil && v.tick(now) {
		v.node.Synced(replication.Mark(mark))
		v.work(now)
		v.sendQueued() // if nobody has called Send
	}
}

// Release implements cache.Replicator.
func (v *Volume) Release(lsn cache.LSN) cache.LSN {
	v.mu.Lock()
	defer v.mu.Unlock()
	now := time.Now()
	if v.broken != nil || !v.tick(now) {
		return 0
	}
	lsn = cache.LSN(v.node.Release(replication.LSN(lsn)))
	v.work(now)
	return lsn
}

// Known implements cache.Replicator.
func (v *Volume) Known() cache.LSN {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.broken != nil || v.closed || v.node == nil {
		return 0
	}
	return cache.LSN(v.node.Committed())
}

// Current implements cache.Replicator.
func (v *Volume) Current() error {
	if !v.serves(time.Now()) {
		return cache.ErrStandby
	}
	return nil
}

// serves reports whether this node serves the volume and no other can. It takes no lock.
func (v *Volume) serves(now time.Time) bool {
	epoch, w := v.serving.Load(), v.r.view.Load()
	return epoch != 0 && w.epochOf(v) == epoch && v.r.leaseOf(w, now).Holds(now)
}

// Progress says how far the other replicas are, if this node is the owner.
func (v *Volume) Progress() []replication.Progress {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.node == nil {
		return nil
	}
	return v.node.Progress()
}

// Fail tells that the journal has failed, or the volume on this node. If the node is the owner, it has the cluster choose another. Replica.Stand, Replica.Fence and Entry.Journal may also say so, by their errors.
func (v *Volume) Fail(err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.node != nil && v.broken == nil && !v.closed {
		v.fail(err)
	}
}

// Close ends the replication of the volume on this node, which does not serve it any more. When it returns, nothing of the replica is called any more. It is idempotent.
func (v *Volume) Close() {
	v.r.mu.Lock()
	if v.r.volumes[v.id] == v {
		delete(v.r.volumes, v.id)
	}
	v.r.mu.Unlock()
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.closed {
		v.closed = true
		v.serving.Store(0)
		if v.epoch != 0 {
			v.replica.Standby()
		}
	}
	for v.users > 0 {
		v.mu.Unlock()
		v.r.mu.RLock()
		for c := range v.r.conns { // what waits for room, or for the other end, may wait long
			if c.reads.Load() == v || c.writes.Load() == v {
				c.end(errClosing)
			}
		}
		v.r.mu.RUnlock()
		v.mu.Lock()
		if v.users > 0 {
			v.left.Wait()
		}
	}
}

var errClosing = errors.New("replicator: a volume is closed whose record is on its way")

// enter lets a connection call what waits of the replica, until leave.
func (v *Volume) enter() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.closed || v.broken != nil {
		return false
	}
	v.users++
	return true
}

func (v *Volume) leave() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.users--
	v.left.Broadcast()
}

// tick is advance for an event, after which the volume may have timers to run.
func (v *Volume) tick(now time.Time) bool {
	v.Wake()
	return v.advance(now)
}

// advance gives the node the time and the newest lease. It returns false if there is no node.
func (v *Volume) advance(now time.Time) bool {
	if v.closed || v.node == nil {
		return false
	}
	v.now = v.clock.at(now)
	v.node.Tick(v.now)
	w := v.r.view.Load()
	if w == nil {
		return true
	}
	if lease := v.r.leaseOf(w, now); lease != v.lease {
		v.lease, v.until = lease, v.now+lease.Left(now)
		v.node.LimitLease(v.until)
		if epoch := w.epochOf(v); epoch != 0 {
			v.node.Leased(replication.Epoch(epoch), v.until)
		}
	}
	return true
}

// visit applies cluster state and runs the timers. It returns whether the volume is being handed over.
func (v *Volume) visit(x *round) (moves bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.closed {
		return false
	}
	if v.node == nil && x.state != nil {
		v.first(x.state)
	}
	now := time.Now()
	if !v.advance(now) {
		return false
	}
	x.congestion.observe(now, v.node.CommonLag())
	v.node.Tolerate(max(v.r.pace().Write(0), x.congestion.tolerance(now)))
	v.connect(x.peers)
	v.node.Avoid(x.avoided(v.id))
	v.miss(x)
	if x.state != nil {
		v.learn(x.state)
	}
	v.failIfDeleted()
	v.sendQueries()
	v.saveCommitPoint()
	if v.epoch != 0 {
		v.node.Stored(replication.LSN(v.replica.Stored()))
	}
	if v.askAt != 0 && v.now >= v.askAt {
		v.askAt = 0
		v.r.ask(v)
	}
	if x.state != nil {
		moves = v.handOver(x)
	}
	v.work(now)
	if x.state != nil {
		v.acknowledge(v.config)
		x.takingOver = x.takingOver || v.takingOver(x.state)
	}
	if !v.idle() {
		v.Wake()
	}
	return moves
}

// idle reports whether the volume needs no visit until an event, or a change of its records.
func (v *Volume) idle() bool {
	c := v.config
	if c == nil || v.askAt != 0 || !v.node.Idle() || v.owesCommitPoint() {
		return false
	}
	stays := c.Wanted == uuid.Nil && v.heir == uuid.Nil && !v.retires && v.renews != v.epoch && !v.mustEnd()
	steady := stays && !v.lapsed && !c.Recovered
	return c.Owner != v.r.self || steady
}

// acknowledge takes the mark of a recovered cluster from a volume that is served again: the record that began the epoch says what may be missing, and is committed.
func (v *Volume) acknowledge(c *meta.Configuration) {
	if c == nil || !c.Recovered || c.Owner != v.r.self || v.epoch == 0 || v.epoch != replication.Epoch(c.Epoch) || v.proposing {
		return
	}
	same := &replication.Change{Version: c.Version}
	for _, m := range c.InSync {
		same.InSync = append(same.InSync, replication.Member{Node: replication.NodeID(m.Node), Incarnation: replication.Incarnation(m.Incarnation)})
	}
	v.propose(same)
}

// miss tells the node which others are not there.
func (v *Volume) miss(x *round) {
	for _, p := range x.peers {
		if p.stream == v.stream && p.gone.Load() {
			v.node.Absent(replication.NodeID(p.id))
		}
	}
	for _, id := range x.silent {
		v.node.Absent(replication.NodeID(id))
	}
	if x.state != nil {
		for _, l := range x.state.Leases {
			if l.Expired {
				v.node.Absent(replication.NodeID(l.Node))
			}
		}
	}
	v.node.Tick(v.now)
}

// first begins with nothing, when the cluster knows the volume. Its first node has the journal's incarnation; all others have one of their own, and so has one that was the first and gave
// up what it had: the set has others then, since it never loses a node that has everything.
func (v *Volume) first(s *meta.State) {
	c := s.Configuration(v.id)
	if c == nil {
		return
	}
	inc := replication.Incarnation(uuid.New())
	if len(c.InSync) == 1 && slices.ContainsFunc(c.InSync, func(m meta.Member) bool { return m.Node == v.r.self && m.Incarnation == uuid.UUID(v.journal) }) {
		inc = v.journal
	}
	v.begin(replication.State{Incarnation: inc})
}

// connect tells the node which others it can reach.
func (v *Volume) connect(peers []*peer) {
	for _, p := range peers {
		if p.stream != v.stream {
			continue
		}
		c := p.conn.Load()
		l := v.lane(p.id, true)
		if l == nil && c == nil || l != nil && l.conn == c {
			continue
		}
		if l != nil {
			v.drop(l)
		}
		if c != nil {
			v.lanes = append(v.lanes, &lane{volume: v, conn: c})
			v.node.Connected(replication.NodeID(p.id))
		}
	}
}

// drop gives up a connection to a replica. The next visit begins one anew.
func (v *Volume) drop(l *lane) {
	v.lanes = slices.DeleteFunc(v.lanes, func(x *lane) bool { return x == l })
	v.node.Disconnected(replication.NodeID(l.conn.peer))
}

// lost tells that records could not be sent to a replica. Those that the bucket has may not be kept any more: then the replica has to take them from there, and the next connection tells it so.
func (v *Volume) lost(l *lane) {
	v.mu.Lock()
	defer v.mu.Unlock()
	l = cmp.Or(l.main, l)
	if now := time.Now(); slices.Contains(v.lanes, l) && v.tick(now) {
		stored := replication.LSN(v.replica.Stored())
		v.node.Stored(stored) // also before the owner serves, for which it may need this replica
		v.node.Release(stored)
		v.drop(l)
		v.work(now)
	}
}

// lane returns the way to another node: for what this one says as the owner, or for its answers. Nil if there is none.
func (v *Volume) lane(to uuid.UUID, owner bool) *lane {
	for _, l := range v.lanes {
		if l.conn.peer == to && l.conn.owner == owner {
			return l
		}
	}
	return nil
}

// learn tells the node what the cluster has agreed on, and then of its lease.
func (v *Volume) learn(s *meta.State) {
	c, d := s.Configuration(v.id), s.Volume(v.id)
	if v.declines(c) {
		return
	}
	v.config, v.record = c, d
	if c == nil || d == nil {
		return // it was deleted
	}
	v.copies.need = s.QuorumCopies(d)
	if !slices.Equal(d.Placement, v.places) {
		v.places = d.Placement
		v.node.Place(nodes(d.Placement))
	}
	if c.Version > v.version {
		v.version = c.Version
		next := replication.Config{Version: c.Version, Epoch: replication.Epoch(c.Epoch), Owner: replication.NodeID(c.Owner), Replicas: nodes(c.Replicas), Whole: c.Whole}
		for _, m := range c.InSync {
			next.InSync = append(next.InSync, replication.Member{Node: replication.NodeID(m.Node), Incarnation: replication.Incarnation(m.Incarnation)})
		}
		v.node.Configured(next)
		v.starting = c.Owner == v.r.self // stand clears it
	}
	if v.whole = v.whole && c.Owner == v.r.self; c.Owner == v.r.self {
		v.node.Leased(replication.Epoch(c.Epoch), v.until)
	}
}

func nodes(ids []uuid.UUID) []replication.NodeID {
	all := make([]replication.NodeID, len(ids))
	for i, id := range ids {
		all[i] = replication.NodeID(id)
	}
	return all
}

// receive takes a message that came on a connection.
func (v *Volume) receive(c *conn, m *replication.Message) { v.receiveRecords(c, m, false) }

// receiveRecords handles a message, and journals or abandons each of its records. If mayLead is set
// and the returned lead is due, the caller must call Replica.Lead.
func (v *Volume) receiveRecords(c *conn, m *replication.Message, mayLead bool) (lead journal.Lead) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if now := time.Now(); !v.holdsAwaitedEnd() && v.tick(now) {
		if m.Kind == replication.Query && !v.lease.Holds(now) {
			return lead // the answer could name this node as the next owner, which needs a lease
		}
		l := v.lane(c.peer, c.owner)
		if !c.owner && !c.isBulk && (l == nil || l.conn.number < c.number) { // reply on the newest connection
			v.lanes = slices.DeleteFunc(v.lanes, func(x *lane) bool { return x == l })
			l = &lane{volume: v, conn: c}
			v.lanes = append(v.lanes, l)
		}
		if l != nil && (l.conn == c || c.isBulk) { // ignore a replaced connection
			v.node.Receive(m)
			lead = v.journaling(now, m.Records, mayLead)
		}
	}
	for i := range m.Records {
		if e, left := m.Records[i].Data.(cache.Entry); left {
			e.Abandon()
		}
	}
	return lead
}

// expects is enter for another node's records. It returns false if they would not be taken. It also
// returns the first LSN of the owner's epoch, and how far the replica knows the bucket to be.
func (v *Volume) expects() (fence, stored replication.LSN, ok bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.closed || v.broken != nil || v.askAt != 0 {
		return 0, 0, false
	}
	v.users++
	return v.node.Fence(), v.object, true
}

// refuse tells that a record could not be taken. Those behind it are of no use then: the owner is to begin anew, but not at once.
func (v *Volume) refuse(err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.r.log.Warn("replicated record rejected", "volume", v.id, "err", err)
	v.tick(time.Now())
	v.askAt = v.now + 5*v.r.opt.Protocol.AskAgain
}

// greet has the node begin a connection to a replica anew, which has asked for that on every stream.
func (v *Volume) greet(c *conn) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if now, l := time.Now(), v.lane(c.peer, true); l != nil && l.conn == c && v.tick(now) {
		v.node.Connected(replication.NodeID(c.peer))
		v.work(now)
	}
}

// work does what the node has to do, after each call of it but Tick.
func (v *Volume) work(now time.Time) { v.journaling(now, nil, false) }

// journaling is work after a call that may have taken records. It clears the Data of each received
// record that it hands to the journal. With mayLead, the caller must lead the journal if that is due.
func (v *Volume) journaling(now time.Time, received []replication.Record, mayLead bool) (lead journal.Lead) {
	r := v.node.Ready()
	if v.broken == nil {
		if len(r.Writes) > 0 {
			v.stampCommitPoint()
		}
		for i := range r.Writes {
			w := &r.Writes[i]
			var err error
			switch x := w.Record.Data.(type) {
			case cache.Entry:
				if len(received) > 0 {
					received[w.Record.LSN-received[0].LSN].Data = nil
				}
				if b, ok := x.(cache.BatchEntry); ok && !mayLead && i < len(r.Writes)-1 {
					b.MoreFollow()
				}
				var l journal.Lead
				if l, err = x.Journal(uint64(w.Record.Epoch), cache.LSN(w.Record.LSN), uint64(w.Mark), mayLead); l.Due() {
					lead = l // the journal now waits for the caller, so the other records join this one
				}
			default:
				if s := w.Standing; s != nil {
					err = v.replica.Stand(cache.Standing{Incarnation: s.Incarnation, Promised: uint64(s.Promised), Base: cache.LSN(s.Base), BaseEpoch: uint64(s.BaseEpoch), End: cache.LSN(s.End)}, uint64(w.Mark))
				} else {
					c := v.config
					whole := c != nil && c.Epoch == uint64(w.Record.Epoch) && c.Whole
					err = v.replica.Fence(uint64(w.Record.Epoch), cache.LSN(w.Record.LSN), uint64(w.Mark), whole)
				}
			}
			if err != nil {
				v.fail(err)
				return lead
			}
		}
		if r.Load != 0 {
			v.replica.Load(cache.LSN(r.Load), v.loaded)
		}
	}
	for i := range r.Messages {
		m := &r.Messages[i]
		if l := v.lane(uuid.UUID(m.To), fromOwner(m.Kind)); l != nil {
			l.send(m, !lead.Due())
		}
	}
	for _, l := range v.lanes {
		l.resume()
	}
	if r.Change != nil {
		v.propose(r.Change)
	}
	v.logSurvey(r)
	v.stand(r)
	if v.heir != uuid.Nil {
		v.yield(now)
	}
	return lead
}

// answersEarly reports whether writes may have been answered that are not committed.
func (v *Volume) answersEarly() bool {
	d := v.record
	return d != nil && (d.Policy.Effective(d.WriteThrough).Ack < cache.Quorum || d.Policy.OnUnmet == cache.Degrade)
}

// stand tells the replica where the node stands.
func (v *Volume) stand(r *replication.Ready) {
	v.starting = v.starting && r.Epoch == 0 && r.Change == nil && r.Halted == nil
	serves := replication.Epoch(0)
	if r.Serving {
		serves = r.Epoch
		v.countCopies()
	}
	if serves != v.epoch {
		v.serving.Store(uint64(serves))
	}
	if lapsed := v.epoch != 0 && r.ReadUntil == 0; lapsed != v.lapsed {
		v.lapsed = lapsed
		v.replica.Lapse(lapsed)
	}
	if serves != v.epoch {
		if v.epoch != 0 {
			v.replica.Standby()
		}
		v.heir, v.last = uuid.Nil, r.Fence
		if serves != 0 {
			v.whole = false
		}
		if v.epoch, v.committed = serves, 0; serves != 0 {
			v.replica.Serve(uint64(serves), cache.LSN(r.Fence))
		}
	}
	if r.Committed > v.committed {
		v.committed = r.Committed
		v.replica.Committed(cache.LSN(r.Committed))
	}
	if r.Object > v.object {
		v.object = r.Object
		v.replica.InBucket(cache.LSN(r.Object))
	}
	if r.Halted != nil && !v.halted {
		v.halted = true
		v.r.log.Error("a replica has diverged and is out of service", "volume", v.id, "err", r.Halted)
		v.replica.Halt(r.Halted)
	}
}

// fail gives up what the node holds. Another replication.Node takes its place, which has nothing, gets nothing, and so says nothing to anybody; but if this node is to own the volume, it proposes others.
func (v *Volume) fail(err error) {
	v.r.log.Error("a replica's journal has failed", "volume", v.id, "err", err)
	v.broken = err
	v.serving.Store(0)
	v.Wake()
	if v.epoch != 0 {
		v.epoch, v.heir = 0, uuid.Nil
		v.replica.Standby()
	}
	v.begin(replication.State{Incarnation: replication.Incarnation(uuid.New())})
	v.r.ask(v) // the owner says Hello, gets no answer, and leaves this node out, also if nothing is written
}

// loaded hears of a load.
func (v *Volume) loaded(lsn cache.LSN, epoch uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if now := time.Now(); v.broken == nil && v.tick(now) {
		v.node.Loaded(replication.LSN(lsn), replication.Epoch(epoch))
		v.work(now)
	}
}
