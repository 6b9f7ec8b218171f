package replication

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// The simulation runs the nodes of one volume against a network that loses, repeats, reorders and holds back messages, also beyond the death of
// who sent them, and in one direction only if it likes; journals that lose what was not synced; disks that are lost or put back to an earlier state; clocks that run apart; a leader
// that changes; and a bucket from which replicas are loaded once journals are released. truth_test.go has what must hold at each step.
//
// Everything follows from the seed. Nothing waits: a step takes less than a microsecond.

const (
	simSteps = 1200  // with faults
	simCalm  = 10000 // at most, until everything is as it should be again
	simMost  = 5     // nodes
)

var simOptions = Options{Window: 4000, SlowAfter: time.Second, ReturnAfter: 500 * time.Millisecond, AskAgain: 300 * time.Millisecond}

// world is one run.
type world struct {
	r     *rand.Rand
	plan  plan
	now   time.Duration // true time
	step  int
	nodes []*simNode
	links [simMost][simMost]link
	late  []packet // held back for as long as the network likes
	reg   register
	sum   uint32 // of the newest record
	truth truth
	trace *trace // of a run that is replayed against the model
	count tally

	told    bool // keep the story
	story   []string
	wrong   string // the first violation
	excused bool   // it is one of the documented limits
}

// plan is what kind of run it is. Rates are per 1000 steps, or per 1000 messages.
type plan struct {
	faults  int
	claims  int  // other owners without need, in a lawless run
	yields  int  // owners that hand the volume over without need
	loss    int  // messages that go wrong
	cutOff  int  // the step in which the owner is cut off; 0: none
	lawless bool // owners are replaced without regard to leases, and reads may be stale
	moves   bool // the volume begins on one node, and is then to be elsewhere
	avoids  bool // nodes are called slow, and owners disagree about which
	wipes   bool
	reverts bool // nodes verify their disks, and some start from an earlier one
	bucket  bool // journals are released
	skew    int  // clocks: 0 all the same, 1 some slow, some fast, 2 the leader's fast, the others slow, as far as is allowed
}

// simNode is one node: its process with a thin driver, its disk, its clock.
type simNode struct {
	w    *world
	i    int
	id   NodeID
	rate float64 // of its clock
	zero time.Duration

	disk     State   // durable ...
	journal  []Write // ... by these
	pending  []Write // handed to the journal, not synced
	lost     bool    // its disk was lost, and it has not been admitted since
	returned bool    // it has been admitted since, at some time
	image    []Write // an earlier journal
	reverted bool    // it has started from that, and has not been verified since

	m         *Node // nil while it is down
	boots     int
	back      time.Duration // when it is up again
	said      Ready         // where it stands, as of its last Ready
	told      LSN           // writers of this epoch were told up to here
	heard     int           // configurations
	oldest    int           // the first configuration that this process may hear
	deaf      bool          // it hears nothing of the cluster
	load      LSN           // asked for
	connected [simMost]int  // what was lost when it last connected, and one; 0: it has no connection
	lease     struct {
		asked, until time.Duration // on their way; 0: not
		known        int           // the newest configuration as of then
	}
}

// link carries messages from one node to another.
type link struct {
	queue   []packet
	blocked bool
	lost    int // how often something was: each time a new connection is due
}

type packet struct {
	Message
	boot int // of the process that sent it
}

func simID(i int) NodeID { return NodeID{15: byte(i + 1)} }

func (id NodeID) sim() int { return int(id[15]) - 1 }

// logf adds a line to the story.
func (w *world) logf(format string, args ...any) {
	if w.told {
		w.story = append(w.story, fmt.Sprintf("%4d %8.3fs  ", w.step, w.now.Seconds())+fmt.Sprintf(format, args...))
	}
}

// fail notes the first violation, which ends the run.
func (w *world) fail(format string, args ...any) {
	if w.wrong == "" {
		w.wrong = fmt.Sprintf(format, args...)
		w.logf("VIOLATION: %s", w.wrong)
	}
}

func (w *world) chance(n, of int) bool { return w.r.IntN(of) < n }

func (w *world) incarnation() Incarnation {
	w.sum++
	return Incarnation{13: byte(w.sum >> 16), 14: byte(w.sum >> 8), 15: byte(w.sum)}
}

// simulate runs one seed. told keeps the story.
func simulate(seed uint64, told bool) *world {
	w := &world{r: rand.New(rand.NewPCG(seed, 0)), told: told}
	w.plan = plan{
		faults: []int{2, 10, 30}[w.r.IntN(3)], claims: []int{0, 2, 10}[w.r.IntN(3)], yields: []int{0, 2, 10}[w.r.IntN(3)], loss: []int{0, 20, 100}[w.r.IntN(3)],
		lawless: w.chance(1, 2), moves: w.chance(1, 4), wipes: w.chance(2, 3), bucket: w.chance(2, 3), skew: w.r.IntN(3),
	}
	if w.chance(1, 4) { // and little else goes wrong
		w.plan.faults, w.plan.lawless, w.plan.cutOff = 1, false, 200+w.r.IntN(300)
	}
	w.plan.avoids = seed%8 == 7
	w.plan.reverts = seed%4 == 2
	w.start([]int{3, 3, 3, 5}[w.r.IntN(4)])
	w.run(simSteps)
	w.calm()
	for missing := w.truth.unsettled(); missing != "" && w.wrong == ""; missing = w.truth.unsettled() {
		if w.step == simSteps+simCalm {
			w.fail("the volume does not recover: %s", missing)
		}
		w.next()
	}
	if w.excused {
		w.wrong = ""
	}
	w.count[steps] = w.step
	return w
}

// run lets things happen, and break.
func (w *world) run(steps int) {
	for w.step < steps && w.wrong == "" {
		w.next()
		if w.chance(w.plan.faults, 1000) {
			w.spoil()
		}
		if w.plan.moves && w.chance(1, simSteps/2) {
			w.move()
		}
		if s := w.nodes[w.step%len(w.nodes)]; w.plan.avoids && s.m != nil && w.chance(1, 30) {
			s.m.Avoid([]NodeID{simID(w.r.IntN(simMost)), simID(w.r.IntN(simMost))})
		}
		if w.plan.reverts && w.chance(1, 60) {
			w.revert()
		}
		if w.step == w.plan.cutOff {
			w.nodes[w.reg.newest().Owner.sim()].cutOff()
		}
		if w.chance(w.plan.claims, 1000) {
			w.reg.watch(true)
		}
		if w.chance(w.plan.yields, 1000) {
			w.reg.handOver(func(Member) bool { return true })
		}
	}
}

// start sets up a volume that nobody has served yet.
func (w *world) start(nodes int) {
	w.truth.w = w
	c := Config{Version: 1, Epoch: 1, Owner: simID(0)}
	for i := range nodes {
		s := &simNode{w: w, i: i, id: simID(i), rate: w.clockRate(0.98), zero: time.Duration(w.r.IntN(1000)) * time.Second}
		s.disk.Incarnation = w.incarnation()
		w.nodes = append(w.nodes, s)
		c.Replicas = append(c.Replicas, s.id)
		c.InSync = append(c.InSync, Member{s.id, s.disk.Incarnation})
	}
	w.reg.w, w.reg.place = w, c.Replicas
	if w.plan.moves { // from one node to three
		w.reg.place, c.Replicas, c.InSync = c.Replicas[:3], c.Replicas[:1], c.InSync[:1]
	}
	w.reg.configs = []Config{c}
	w.reg.lead()
	for _, s := range w.nodes {
		s.boot()
	}
}

// clockRate returns how fast a clock runs; worst is what is worst for leases.
func (w *world) clockRate(worst float64) float64 {
	return [][]float64{{1, 1}, {0.98, 1.02}, {worst, worst}}[w.plan.skew][w.r.IntN(2)]
}

func (s *simNode) clock() time.Duration { return s.zero + time.Duration(float64(s.w.now)*s.rate) }

// next lets one thing happen.
func (w *world) next() {
	w.step++
	w.now += time.Duration(w.r.IntN(20)) * time.Millisecond
	if w.chance(1, 300) {
		w.now += time.Duration(w.r.IntN(4000)) * time.Millisecond
	}
	x := w.r.IntN(100)
	s := w.nodes[w.r.IntN(len(w.nodes))]
	for range w.nodes { // somebody who has something to do
		if s.m != nil && (x >= 18 || len(s.pending) > 0) && (x < 18 || x >= 68 || s.from() != nil) {
			break
		}
		s = w.nodes[(s.i+1)%len(w.nodes)]
	}
	if s.m == nil {
		if w.now >= s.back {
			s.boot()
		}
		return
	}
	if s.tick(); w.trace != nil && !s.do() {
		return // what the tick did is a step of its own
	}
	switch {
	case x < 18:
		s.sync()
	case x < 68:
		w.carry(s)
	case x < 76:
		s.write()
	case x < 84:
		s.connect()
	case x < 88:
		s.hear()
	case x < 91:
		w.reg.agree()
	case x < 95:
		for _, s := range w.nodes {
			for more := true; more && s.m != nil; more = w.chance(2, 3) {
				s.rent()
				s.do()
			}
		}
	case x < 98:
		s.housekeep()
	default:
		w.reg.watch(false)
	}
	if s.m != nil {
		s.do()
		w.truth.read(s)
	}
}

// tick tells the process the time. In a traced run it has a lease whenever it can use one.
func (s *simNode) tick() {
	idle, messages, change := s.m.Idle(), len(s.m.out.Messages), s.m.out.Change
	s.m.Tick(s.clock())
	if idle && (!s.m.Idle() || len(s.m.out.Messages) != messages || s.m.out.Change != change) {
		s.w.fail("node %d was idle, and a tick had an effect", s.i)
	}
	if s.w.trace != nil {
		s.m.Leased(s.m.state.Promised, 1<<60)
	}
}

// boot starts the node's process.
func (s *simNode) boot() {
	st := State{}
	for i := range s.journal {
		st.Apply(&s.journal[i])
	}
	if len(s.journal) == 0 {
		st = s.disk
	}
	s.w.truth.replayed(s, &st)
	s.m = New(s.id, st, simOptions)
	if s.w.plan.reverts && len(s.journal) > 0 {
		s.m.Restarted()
		s.oldest = len(s.w.reg.configs) - 1
	}
	s.m.Place(s.w.reg.place)
	s.boots++
	s.said, s.told, s.heard, s.load = Ready{}, 0, 0, 0
	s.connected = [simMost]int{}
	s.lease.asked, s.lease.until = 0, 0
	s.w.logf("node %d starts: promised %d, log %d to %d", s.i, st.Promised, st.Log.Base()+1, st.Log.End())
}

// crash ends the process. Of what was not synced the journal keeps the first writes, some or none.
func (s *simNode) crash() {
	w := s.w
	if w.trace == nil && len(s.pending) > 0 {
		s.persist(w.r.IntN(len(s.pending) + 1))
	}
	w.count[writesLost] += len(s.pending)
	w.logf("node %d crashes and loses %d writes of its journal", s.i, len(s.pending))
	s.pending = s.pending[:0]
	s.m, s.said = nil, Ready{}
	for i := range w.nodes {
		w.links[s.i][i].lost++
	}
	w.trace.crashed(s)
	s.back = w.now + time.Duration(max(0, w.r.IntN(4000)-2000))*time.Millisecond
}

// persist makes the first k pending writes durable, and returns the mark of the last.
func (s *simNode) persist(k int) Mark {
	var mark Mark
	for i := range s.pending[:k] {
		p := &s.pending[i]
		s.w.trace.synced(s, p)
		s.disk.Apply(p)
		s.journal = append(s.journal, *p)
		mark = p.Mark
	}
	s.pending = s.pending[:copy(s.pending, s.pending[k:])]
	s.w.trace.syncedAll(s)
	s.w.truth.eligible()
	return mark
}

// sync lets the journal finish a batch.
func (s *simNode) sync() {
	k := len(s.pending)
	if k == 0 {
		return
	}
	if s.w.trace == nil && s.w.chance(1, 4) {
		k = 1 + s.w.r.IntN(k)
	}
	if s.w.told {
		s.w.logf("node %d has synced %d writes", s.i, k)
	}
	s.m.Synced(s.persist(k))
}

// do is the driver: it does what the process has to do, and returns false if the process has died of it.
func (s *simNode) do() bool {
	w, r := s.w, s.m.Ready()
	if r.Halted != nil {
		w.fail("node %d: %v", s.i, r.Halted)
		return true
	}
	w.truth.surveyed(s, r)
	epoch := s.said.Epoch
	s.said = Ready{Epoch: r.Epoch, Serving: r.Serving, Committed: r.Committed, ReadUntil: r.ReadUntil, Object: r.Object}
	if len(r.Writes)+len(r.Messages) == 0 && r.Change == nil && r.Load == 0 && r.Epoch == epoch && r.Committed <= s.told {
		return true
	}
	dies := w.trace == nil && w.step < simSteps && w.chance(w.plan.faults, 30000)
	for i := range r.Writes {
		w.truth.written(s, &r.Writes[i])
		w.trace.written(s, &r.Writes[i])
	}
	if r.Epoch != 0 && r.Epoch != epoch {
		s.told = 0
		w.count[epochs]++
	}
	if !dies || w.chance(1, 2) {
		s.pending = append(s.pending, r.Writes...)
	}
	if r.Change != nil {
		w.logf("node %d proposes %v", s.i, show(r.Change))
		w.trace.proposed(s, r.Change)
		w.reg.changes = append(w.reg.changes, proposal{s.id, *r.Change})
	}
	for i := range r.Messages {
		if !dies || w.chance(1, 2) {
			s.post(r.Messages[i])
		}
	}
	if r.Load != 0 {
		w.logf("node %d has to load LSN %d", s.i, r.Load)
		s.load = r.Load
	}
	if r.Committed > s.told {
		w.trace.acknowledged(s, r.Committed)
		w.truth.acknowledged(s, r.Committed)
		s.told = r.Committed
	}
	if dies {
		w.count[diedHalfway]++
		s.crash()
	}
	return !dies
}

// post gives a message to the network.
func (s *simNode) post(m Message) {
	w, p := s.w, packet{m, s.boots}
	w.trace.sent(s, &m)
	if m.Kind == Append && w.chance(19, 20) {
		s.fill(&p.Message) // or the driver comes to it later
	}
	if w.told {
		w.logf("node %d sends %v", s.i, show(&p.Message))
	}
	l := &w.links[s.i][m.To.sim()]
	if w.step >= simSteps || !w.chance(w.plan.loss, 1000) {
		l.queue = append(l.queue, p)
		return
	}
	switch w.r.IntN(3) {
	case 0:
		w.count[messagesLost]++
		l.lost++
	case 1:
		w.count[messagesHeldBack]++
		w.late = append(w.late, p)
		l.lost++
	case 2:
		w.count[messagesRepeated]++
		w.late = append(w.late, p)
		l.queue = append(l.queue, p)
	}
}

// fill puts the records into an Append, as they are in the node's log now.
func (s *simNode) fill(m *Message) {
	log := &s.m.state.Log
	if m.LSN < log.Base() || m.Last > log.End() {
		return
	}
	m.Records = make([]Record, 0, m.Last-m.LSN)
	for at := m.LSN + 1; at <= m.Last; at++ {
		m.Records = append(m.Records, Record{Epoch: log.epoch(at), LSN: at, Bytes: uint32(log.upTo(at) - log.upTo(at-1)), Sum: log.sum(at)})
	}
}

// carry delivers a message to s: the next one of a link, as a rule.
func (w *world) carry(s *simNode) {
	if len(w.late) > 0 && w.chance(1, 25) {
		i := w.r.IntN(len(w.late))
		p := w.late[i]
		if w.chance(2, 3) {
			w.late = slices.Delete(w.late, i, i+1)
		}
		w.count[messagesLate]++
		w.deliver(&p)
		return
	}
	l := s.from()
	if l == nil {
		return
	}
	at := 0
	if w.plan.loss > 0 && len(l.queue) > 1 && w.chance(1, 50) {
		at = 1 + w.r.IntN(len(l.queue)-1)
		w.count[messagesReordered]++
		l.lost++
	}
	p := l.queue[at]
	l.queue = slices.Delete(l.queue, at, at+1)
	w.deliver(&p)
}

// from returns a link that has something for s; nil if there is none.
func (s *simNode) from() *link {
	first := s.w.step
	for i := range s.w.nodes {
		if l := &s.w.links[(first+i)%len(s.w.nodes)][s.i]; len(l.queue) > 0 && !l.blocked {
			return l
		}
	}
	return nil
}

func (w *world) deliver(p *packet) {
	from, to := w.nodes[p.From.sim()], w.nodes[p.To.sim()]
	if p.Kind == Append && p.Records == nil && from.m != nil && from.boots == p.boot {
		from.fill(&p.Message)
	}
	if to.m == nil || p.Kind == Append && p.Records == nil {
		w.links[from.i][to.i].lost++
		return
	}
	if w.told {
		w.logf("node %d receives %v", to.i, show(&p.Message))
	}
	to.tick()
	to.m.Receive(&p.Message)
	to.do()
}

// connect has the transport of s notice what has become of its connections.
func (s *simNode) connect() {
	for i, other := range s.w.nodes {
		there, back := &s.w.links[s.i][i], &s.w.links[i][s.i]
		now := 1 + there.lost + back.lost
		switch dead := other.m == nil || there.blocked || back.blocked; {
		case other == s:
		case dead && s.connected[i] != 0:
			s.connected[i] = 0
			s.m.Disconnected(other.id)
		case !dead && s.connected[i] != now:
			s.connected[i] = now
			s.m.Connected(other.id)
		}
	}
}

// write has clients write, if s serves them. In the end one more write has to succeed, and is the last.
func (s *simNode) write() {
	for range 1 + s.w.r.IntN(3) {
		waiting := s.m.state.Log.End() - s.told
		if !s.said.Serving || waiting > 12 || s.w.step >= simSteps && (waiting > 0 || s.w.truth.recovered()) || !s.w.trace.room() {
			return
		}
		s.w.sum++
		if lsn, ok := s.m.Append(Record{Bytes: uint32(1 + s.w.r.IntN(1500)), Sum: s.w.sum}); ok {
			s.w.count[writes]++
			if s.w.told {
				s.w.logf("a client writes LSN %d at node %d", lsn, s.i)
			}
		}
		if s.w.trace != nil {
			return // one step, one line
		}
	}
}

// hear tells s of a configuration: the next, the newest, or an old one again.
func (s *simNode) hear() {
	w, at := s.w, s.heard
	switch all := len(w.reg.configs); {
	case s.deaf || at == all && !w.chance(1, 10):
		return
	case at == all:
		at = w.r.IntN(all)
	case w.chance(1, 2):
		at = all - 1
		fallthrough
	default:
		s.heard = at + 1
	}
	s.learn(at)
}

func (s *simNode) learn(at int) {
	c := &s.w.reg.configs[max(at, s.oldest)]
	s.w.logf("node %d hears of version %d", s.i, c.Version)
	s.w.trace.heard(s, c)
	s.m.Configured(*c)
}

// rent moves a request for a lease one step on. With the answer come the configurations up to then.
func (s *simNode) rent() {
	w, l := s.w, &s.lease
	switch {
	case l.until != 0:
		for ; s.heard <= l.known; s.heard++ {
			s.learn(s.heard)
		}
		if c := &w.reg.configs[l.known]; c.Owner == s.id {
			s.m.Leased(c.Epoch, l.until)
		}
		l.until = 0
	case l.asked != 0 && !s.deaf:
		l.until, l.known = l.asked+simLease, w.reg.renew(s)
		l.asked = 0
	default:
		l.asked = s.clock()
	}
}

// housekeep destages, releases journals, and loads what is to be loaded.
func (s *simNode) housekeep() {
	w, t, known := s.w, &s.w.truth, s.said.Object
	switch {
	case !w.plan.bucket:
		return
	case s.load != 0 && t.object < s.load:
		return
	case s.load != 0:
		w.count[loads]++
		w.logf("node %d has loaded LSN %d", s.i, t.object)
		s.load = 0
		s.m.Loaded(t.object, t.objectEpoch)
		return
	case s.said.Epoch != 0:
		if s.said.Committed > t.object && s.said.Epoch >= t.objectEpoch { // an older owner meets a fence
			t.object += 1 + LSN(w.r.IntN(int(s.said.Committed-t.object)))
			t.objectEpoch = s.said.Epoch
		}
		known = min(s.said.Committed, t.object)
		s.m.Stored(known)
	}
	if base := s.m.state.Log.Base(); w.chance(1, 4) { // also if there is nothing new: the journal has the standing written anew, and may drop the old one
		if known > base {
			w.count[releases]++
		}
		now := s.m.Release(known)
		w.logf("node %d gives up what is below LSN %d", s.i, now+1)
		if now != max(base, min(known, s.m.committed)) {
			w.fail("node %d gave up what is up to LSN %d, and was to do so up to %d", s.i, now, known)
		}
	}
	s.trim()
}

// trim drops what the journal may drop: all before the last standing and before the first record behind its base.
func (s *simNode) trim() {
	last, i := len(s.journal)-1, 0
	for last >= 0 && s.journal[last].Standing == nil {
		last--
	}
	for i < last && (s.journal[i].Standing != nil || s.journal[i].Record.LSN <= s.journal[last].Standing.Base) {
		i++
	}
	if i > 0 {
		s.journal = slices.Delete(s.journal, 0, s.w.r.IntN(i+1))
	}
}

// spoil breaks something.
func (w *world) spoil() {
	s := w.nodes[w.r.IntN(len(w.nodes))]
	switch x := w.r.IntN(10); {
	case x < 3:
		if s.m != nil {
			w.count[crashes]++
			s.crash()
		}
	case x < 4:
		s.wipe()
	case x < 5:
		w.links[s.i][w.r.IntN(len(w.nodes))].blocked = true
		w.count[partitions]++
	case x < 7:
		if w.chance(2, 3) {
			s = w.nodes[w.reg.newest().Owner.sim()]
		}
		s.cutOff()
	case x < 9:
		w.heal()
	default:
		w.count[leaders]++
		w.reg.lead()
	}
}

// cutOff takes a node its network. It lives on, and an owner does not know that it is deposed.
func (s *simNode) cutOff() {
	s.deaf = true
	for i := range s.w.nodes {
		s.w.links[s.i][i].blocked, s.w.links[i][s.i].blocked = true, true
	}
	s.w.count[isolations]++
}

// move has the volume be on other nodes, three at most.
func (w *world) move() {
	first := w.r.IntN(len(w.nodes))
	w.reg.place = nil
	for i := range []int{1, 2, 3, 3}[w.r.IntN(4)] {
		w.reg.place = append(w.reg.place, w.nodes[(first+i)%len(w.nodes)].id)
	}
	w.count[moves]++
	w.logf("the volume shall be on %v", w.reg.place)
	for _, s := range w.nodes {
		if s.m != nil {
			s.m.Place(w.reg.place)
			s.do()
		}
	}
}

func (w *world) heal() {
	for i, s := range w.nodes {
		s.deaf = false
		for j := range w.nodes {
			w.links[i][j].blocked = false
		}
	}
}

// expendable reports whether the volume survives the loss of this disk too, also once it has moved.
func (s *simNode) expendable() bool {
	w, lost := s.w, 0
	replicas := w.reg.newest().Replicas
	for _, id := range replicas {
		if other := w.nodes[id.sim()]; other.lost || other.reverted || other == s {
			lost++
		}
	}
	return lost <= (min(len(replicas), len(w.reg.place))-1)/2
}

// revert takes an image of a disk, or puts a disk back to its image, often during a power cut.
func (w *world) revert() {
	s := w.nodes[w.r.IntN(len(w.nodes))]
	if w.chance(1, 2) {
		s = w.nodes[w.reg.newest().Owner.sim()]
	}
	if len(s.image) == 0 || w.chance(1, 3) {
		s.image = slices.Clone(s.journal)
		return
	}
	if w.plan.moves || !s.expendable() { // a move can shrink the replica set to the reverted nodes
		return
	}
	powerCut := w.chance(1, 3)
	for _, other := range w.nodes {
		if other.m != nil && (other == s || powerCut) {
			other.crash()
		}
		l := &w.links[other.i][s.i] // a process gets no message that its predecessor has answered
		l.queue = nil
		l.lost++
	}
	w.late = slices.DeleteFunc(w.late, func(p packet) bool { return p.To == s.id })
	w.logf("node %d is put back to an earlier disk", s.i)
	w.count[reverts]++
	s.reverted, s.disk, s.journal = true, State{}, slices.Clone(s.image)
	for i := range s.journal {
		s.disk.Apply(&s.journal[i])
	}
}

// wipe replaces a node's disk with an empty one.
func (s *simNode) wipe() {
	w := s.w
	if !w.plan.wipes || !s.expendable() || w.trace != nil && w.count[wipes] > 0 {
		return
	}
	w.count[wipes]++
	if s.m != nil {
		s.crash()
	}
	w.logf("node %d loses its disk", s.i)
	s.lost, s.disk, s.journal = true, State{Incarnation: w.incarnation()}, nil
	w.trace.lostDisk(s)
	w.truth.eligible()
}

// calm ends all faults.
func (w *world) calm() {
	w.logf("from here on nothing breaks")
	w.heal()
	for _, s := range w.nodes {
		if s.m != nil {
			s.m.Avoid(nil)
		}
	}
	w.late = nil
	w.truth.before = w.count[acked]
}
