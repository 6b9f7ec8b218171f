package replication

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
)

// TestScenarios plays the files in testdata, one for each rule, and compares what the nodes say. With -rewrite it writes down what they say now.
//
//	cluster [new] [window=N]            three nodes, of which node 0 is the owner and holds the lease; or is about to be
//	settle                              until nothing moves: syncs, delivers, agrees on what is proposed. Says only where the nodes stand
//	sync N...                           the journals of these nodes sync all that they have
//	deliver A->B...                     the messages on their way from A to B arrive; all: everywhere; again: the last one arrives once more
//	lose A->B...                        or are lost
//	write N [bytes=N] [count=N]         clients write
//	agree [newest] [lose]               the cluster decides on what was proposed, oldest first or newest first, and tells nobody; or the proposals are lost
//	tell N... [version=N]               nodes hear of the newest configuration, or of an old one
//	pass D [N]                          so much time passes; N renews its lease
//	lease N                             the node gets the lease, without regard to others
//	yield N M                           N hands over to M
//	choose N                            the cluster makes N the owner of the next epoch
//	place N...                          these nodes shall hold the volume
//	avoid N...                          these nodes are slow
//	connect A->B..., disconnect A->B... what the transport of A says about B
//	restart N..., wipe N...             the process ends, and starts again with what the journal had synced; or with nothing
//	image N..., revert N...             the disk is copied; the process starts again from the copy, and verifies it
//	stored N lsn=N, release N lsn=N     the bucket has all up to here; the journal gives it up
//	loaded N lsn=N epoch=N
//	forge A->B                          the record that is on its way from A to B has another checksum
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/scenarios", func(t *testing.T, path string) {
		s := &scenario{}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			s.out.Reset()
			s.play(t, d)
			if s.out.Len() == 0 {
				return "nothing\n"
			}
			return s.out.String()
		})
	})
}

type scenario struct {
	opt   Options
	now   time.Duration
	nodes []*actor
	net   []Message
	last  Message // that was delivered
	reg   register
	sums  uint32
	out   strings.Builder
}

type actor struct {
	*Node
	disk    State
	pending []Write
	stands  string
	image   *State
}

func (s *scenario) say(format string, args ...any) { fmt.Fprintf(&s.out, format+"\n", args...) }

func (s *scenario) play(t *testing.T, d *datadriven.TestData) {
	arg := func(name string, otherwise int) int {
		if d.HasArg(name) {
			d.ScanArgs(t, name, &otherwise)
		}
		return otherwise
	}
	var nodes []int
	var ways [][2]int
	for _, a := range d.CmdArgs {
		var from, to int
		if n, _ := fmt.Sscanf(a.Key, "%d->%d", &from, &to); n == 2 {
			ways = append(ways, [2]int{from, to})
		} else if n == 1 {
			nodes = append(nodes, from)
		}
	}
	each := func(do func(i int, a *actor)) {
		for _, i := range nodes {
			do(i, s.nodes[i])
			s.flush()
		}
	}
	switch d.Cmd {
	case "cluster":
		s.start(uint64(arg("window", 0)))
		if !d.HasArg("new") {
			s.settle()
			s.nodes[0].Leased(1, simLease)
			s.settle()
		}
	case "settle":
		s.settle()
	case "sync":
		each(func(i int, a *actor) { s.sync(i) })
	case "deliver", "lose":
		if d.HasArg("again") {
			s.deliver(&s.last)
			return
		}
		for i := 0; i < len(s.net); {
			m := s.net[i]
			if !d.HasArg("all") && !slices.Contains(ways, [2]int{m.From.sim(), m.To.sim()}) {
				i++
				continue
			}
			s.net = slices.Delete(s.net, i, i+1)
			if d.Cmd == "deliver" {
				s.deliver(&m)
			}
		}
	case "forge":
		for i := range s.net {
			if m := &s.net[i]; m.Kind == Append && len(m.Records) > 0 && m.From.sim() == ways[0][0] && m.To.sim() == ways[0][1] {
				m.Records = slices.Clone(m.Records)
				m.Records[0].Sum ^= 1 << 20
			}
		}
	case "write":
		each(func(i int, a *actor) {
			for range arg("count", 1) {
				s.sums++
				if lsn, ok := a.Append(Record{Bytes: uint32(arg("bytes", 100)), Sum: s.sums, Data: "a client's"}); !ok {
					s.say("%d: refuses to write", i)
				} else {
					s.say("%d: LSN %d", i, lsn)
				}
			}
		})
	case "agree":
		if d.HasArg("lose") {
			s.reg.changes = nil
		}
		if d.HasArg("newest") {
			slices.Reverse(s.reg.changes)
		}
		s.agree()
	case "tell":
		each(func(i int, a *actor) { a.Configured(s.reg.configs[arg("version", len(s.reg.configs))-1]) })
	case "pass":
		span, err := time.ParseDuration(d.CmdArgs[0].Key)
		if err != nil {
			t.Fatal(err)
		}
		for end := s.now + span; s.now < end; {
			s.now += min(100*time.Millisecond, end-s.now)
			for i, a := range s.nodes {
				a.Tick(s.now)
				if slices.Contains(nodes, i) {
					a.Leased(a.state.Promised, s.now+simLease)
				}
			}
			s.flush()
		}
	case "lease":
		each(func(i int, a *actor) { a.Leased(a.state.Promised, s.now+simLease) })
	case "yield":
		s.nodes[nodes[0]].Yield(simID(nodes[1]))
		s.flush()
	case "choose":
		s.reg.changes = append(s.reg.changes, proposal{Change: Change{Version: s.reg.newest().Version, Owner: simID(nodes[0])}})
		s.agree()
	case "place":
		s.reg.place = nil
		for _, i := range nodes {
			s.reg.place = append(s.reg.place, simID(i))
		}
		for _, a := range s.nodes {
			a.Place(s.reg.place)
		}
		s.flush()
	case "avoid":
		var slow []NodeID
		for _, i := range nodes {
			slow = append(slow, simID(i))
		}
		for _, a := range s.nodes {
			a.Avoid(slow)
		}
	case "connect", "disconnect":
		for _, w := range ways {
			if d.Cmd == "connect" {
				s.nodes[w[0]].Connected(simID(w[1]))
			} else {
				s.nodes[w[0]].Disconnected(simID(w[1]))
			}
			s.flush()
		}
	case "restart", "wipe":
		each(func(i int, a *actor) {
			if d.Cmd == "wipe" {
				s.sums++
				a.disk = State{Incarnation: Incarnation{15: byte(100 + s.sums)}}
			}
			a.pending, a.stands = nil, ""
			s.boot(i)
		})
	case "image":
		each(func(i int, a *actor) { a.image = new(cloneState(a.disk)) })
	case "revert":
		each(func(i int, a *actor) {
			a.disk, a.pending, a.stands = cloneState(*a.image), nil, ""
			s.boot(i)
		})
	case "stored":
		each(func(i int, a *actor) { a.Stored(LSN(arg("lsn", 0))) })
	case "release":
		each(func(i int, a *actor) { a.Release(LSN(arg("lsn", 0))) })
	case "loaded":
		each(func(i int, a *actor) { a.Loaded(LSN(arg("lsn", 0)), Epoch(arg("epoch", 0))) })
	default:
		t.Fatalf("%s: unknown command %q", d.Pos, d.Cmd)
	}
}

func (s *scenario) start(window uint64) {
	*s = scenario{opt: Options{Window: window}}
	c := Config{Version: 1, Epoch: 1, Owner: simID(0)}
	for i := range 3 {
		a := &actor{disk: State{Incarnation: Incarnation{15: byte(i + 1)}}}
		s.nodes = append(s.nodes, a)
		c.Replicas = append(c.Replicas, simID(i))
		c.InSync = append(c.InSync, Member{simID(i), a.disk.Incarnation})
	}
	s.reg = register{w: &world{plan: plan{lawless: true}}, configs: []Config{c}, place: c.Replicas}
	for i := range s.nodes {
		s.boot(i)
	}
}

// settle goes on until nothing moves, and says where the nodes stand then.
func (s *scenario) settle() {
	for s.flush(); s.move(); {
	}
	s.out.Reset()
	for i, a := range s.nodes {
		log := &a.state.Log
		s.say("%d: promised %d, log behind %d to %d, %d synced; %s", i, a.state.Promised, log.base, log.End(), a.synced, a.stands)
	}
}

func cloneState(st State) State {
	st.Log.recs, st.Log.spans = slices.Clone(st.Log.recs), slices.Clone(st.Log.spans)
	return st
}

func (s *scenario) boot(i int) {
	a := s.nodes[i]
	a.Node = New(simID(i), cloneState(a.disk), s.opt)
	if a.image != nil {
		a.Restarted()
	}
	a.Tick(s.now)
	for other := range s.nodes {
		if other != i {
			a.Connected(simID(other))
		}
	}
	a.Configured(*s.reg.newest())
	s.flush()
}

// flush does what the nodes want done, up to the journals and the network.
func (s *scenario) flush() {
	for i, a := range s.nodes {
		if a.Node == nil {
			continue
		}
		r := a.Ready()
		for j := range r.Writes {
			s.say("%d: writes %v", i, show(&r.Writes[j]))
		}
		a.pending = append(a.pending, r.Writes...)
		for _, m := range r.Messages {
			if m.Kind == Append {
				for at := m.LSN + 1; at <= m.Last; at++ {
					m.Records = append(m.Records, Record{Epoch: a.state.Log.epoch(at), LSN: at, Bytes: 100, Sum: a.state.Log.sum(at)})
				}
			}
			s.say("%d: sends %v", i, show(&m))
			s.net = append(s.net, m)
		}
		if r.Change != nil {
			s.say("%d: proposes %v", i, show(r.Change))
			s.reg.changes = append(s.reg.changes, proposal{simID(i), *r.Change})
		}
		if r.Load != 0 {
			s.say("%d: asks to be loaded up to LSN %d", i, r.Load)
		}
		if r.Outdated {
			s.say("%d: lacks committed records", i)
		}
		if r.Unverified {
			s.say("%d: goes on unverified", i)
		}
		if r.Newer != (NodeID{}) && r.Change.Whole {
			s.say("%d: no loss is to be reported", i)
		}
		stands := "follows"
		switch {
		case r.Halted != nil:
			stands = "halted: " + shortError(r.Halted)
		case r.ReadUntil != 0:
			stands = fmt.Sprintf("owns epoch %d, acknowledges up to LSN %d", r.Epoch, r.Committed)
		case r.Serving:
			stands = fmt.Sprintf("owns epoch %d, without a lease", r.Epoch)
		case r.Epoch != 0:
			stands = fmt.Sprintf("owns epoch %d, does not serve yet", r.Epoch)
		}
		if stands != a.stands {
			a.stands = stands
			s.say("%d: %s", i, stands)
		}
	}
}

// shortError names nodes as show does.
func shortError(err error) string {
	text := err.Error()
	for i := range simMost {
		text = strings.ReplaceAll(text, simID(i).String(), fmt.Sprint(i))
	}
	return text
}

func (s *scenario) sync(i int) {
	a := s.nodes[i]
	if len(a.pending) == 0 {
		return
	}
	for j := range a.pending {
		a.disk.Apply(&a.pending[j])
	}
	mark := a.pending[len(a.pending)-1].Mark
	a.pending = nil
	a.Synced(mark)
	s.flush()
}

func (s *scenario) deliver(m *Message) {
	s.last = *m
	s.say("%v", show(m))
	s.nodes[m.To.sim()].Receive(m)
	s.flush()
}

func (s *scenario) agree() {
	for _, p := range s.reg.changes {
		if c, ok := s.reg.apply(&p); ok {
			s.say("agreed: %v", show(&c))
			s.reg.configs = append(s.reg.configs, c)
		} else {
			s.say("refused")
		}
	}
	s.reg.changes = nil
}

// move does one round of all that is waiting.
func (s *scenario) move() bool {
	before := len(s.reg.configs)
	moved := len(s.net)+len(s.reg.changes) > 0
	for i, a := range s.nodes {
		moved = moved || len(a.pending) > 0
		s.sync(i)
	}
	net := s.net
	s.net = nil
	for i := range net {
		s.deliver(&net[i])
	}
	if s.agree(); len(s.reg.configs) > before {
		for _, a := range s.nodes {
			a.Configured(*s.reg.newest())
		}
		s.flush()
	}
	return moved
}
