package replication

import (
	"slices"
)

// truth knows what really happened, and holds the nodes to it.
type truth struct {
	w           *world
	acked       []event // by LSN: what was acknowledged, or could be read
	epochs      []term  // by epoch
	object      LSN     // the bucket has all up to here ...
	objectEpoch Epoch   // ... from owners up to this one
	served      int     // epochs in which a write was acknowledged
	before      int     // writes acknowledged while things broke
}

// event is a record's identity.
type event struct {
	epoch Epoch
	sum   uint32
}

// term is what the owner of an epoch wrote.
type term struct {
	begun   bool
	acked   bool // a write
	lineage Lineage
	first   LSN
	sums    []uint32
}

func (t *truth) term(e Epoch) *term {
	for int(e) >= len(t.epochs) {
		t.epochs = append(t.epochs, term{})
	}
	return &t.epochs[e]
}

// written: an epoch is started once, by a node that holds all that was acknowledged. Whatever a replica writes is what the owner
// wrote there: its log is a prefix of the owner's.
func (t *truth) written(s *simNode, p *Write) {
	w, log, r, o := t.w, &s.m.state.Log, &p.Record, s.m.owner
	if w.told {
		w.logf("node %d writes %v", s.i, show(p))
	}
	if p.Standing != nil {
		return
	}
	own := t.term(r.Epoch)
	at := int(r.LSN - own.first)
	switch {
	case o != nil && o.fence == r.LSN:
		if own.begun {
			w.fail("epoch %d is started twice", r.Epoch)
		}
		*own = term{begun: true, lineage: log.lineage(), first: r.LSN, sums: []uint32{0}}
		if lsn := t.lacks(s); lsn != 0 && r.Epoch == w.reg.newest().Epoch { // a node may be so late that it starts an epoch that is over
			w.fail("node %d starts epoch %d without LSN %d, which was acknowledged", s.i, r.Epoch, lsn)
		}
	case o != nil:
		if at != len(own.sums) {
			w.fail("epoch %d writes LSN %d after %d", r.Epoch, r.LSN, int(own.first)+len(own.sums)-1)
		}
		own.sums = append(own.sums, r.Sum)
	case !own.begun || at < 0 || at >= len(own.sums) || own.sums[at] != r.Sum:
		w.fail("node %d writes LSN %d, which epoch %d never wrote", s.i, r.LSN, r.Epoch)
	case epochAt(t.term(s.m.state.Promised).lineage.Spans, r.LSN) != r.Epoch:
		w.fail("node %d writes LSN %d of epoch %d, and the owner of epoch %d has another record there", s.i, r.LSN, r.Epoch, s.m.state.Promised)
	}
}

// replayed: what is left of a journal says where its node stood.
func (t *truth) replayed(s *simNode, st *State) {
	a, b := &s.disk, st
	same := a.Incarnation == b.Incarnation && a.Promised == b.Promised && a.Log.Base() == b.Log.Base() && a.Log.End() == b.Log.End()
	for lsn := a.Log.Base(); same && lsn <= a.Log.End(); lsn++ {
		same = a.Log.epoch(lsn) == b.Log.epoch(lsn) && a.Log.sum(lsn) == b.Log.sum(lsn)
	}
	if !same {
		t.w.fail("node %d stood at %+v, and its journal says %+v", s.i, *a, *b)
	}
}

// lacks returns the first LSN that was acknowledged and is not durable at a node.
func (t *truth) lacks(s *simNode) LSN {
	for lsn := s.disk.Log.Base() + 1; lsn <= LSN(len(t.acked)); lsn++ {
		if !t.has(s, lsn) {
			return lsn
		}
	}
	return 0
}

// has reports whether an acknowledged record is durable at a node.
func (t *truth) has(s *simNode, lsn LSN) bool {
	log := &s.disk.Log
	return lsn <= log.Base() || lsn <= log.End() && event{log.epoch(lsn), log.sum(lsn)} == t.acked[lsn-1]
}

// acknowledged: one record for each LSN, for ever; durable on a majority, less the disks that were lost; and on all that may take over.
func (t *truth) acknowledged(s *simNode, upTo LSN) {
	w, log := t.w, &s.m.state.Log
	for lsn := max(s.told, log.Base()) + 1; lsn <= upTo; lsn++ {
		e := event{log.epoch(lsn), log.sum(lsn)}
		switch {
		case lsn > LSN(len(t.acked)+1):
			w.fail("LSN %d is acknowledged and %d was not", lsn, len(t.acked)+1)
			return
		case lsn > LSN(len(t.acked)):
			t.acked = append(t.acked, e)
			if e.sum != 0 {
				w.count[acked]++
				t.wrote(s, e.epoch)
			}
		case t.acked[lsn-1] != e:
			w.fail("LSN %d is acknowledged by node %d as %v, and was as %v", lsn, s.i, e, t.acked[lsn-1])
			return
		}
	}
	w.logf("node %d acknowledges up to LSN %d", s.i, upTo)
	copies := 0
	for _, id := range s.m.cfg.Replicas {
		if other := w.nodes[id.sim()]; other.lost || other.reverted || t.has(other, upTo) {
			copies++
		}
	}
	if copies < majority(len(s.m.cfg.Replicas)) {
		w.fail("LSN %d is acknowledged by node %d with %d copies", upTo, s.i, copies)
	}
	t.eligible()
	for _, other := range w.nodes {
		t.read(other)
	}
}

// wrote notes what good runs have.
func (t *truth) wrote(s *simNode, e Epoch) {
	if own := t.term(e); !own.acked {
		own.acked = true
		if t.served++; t.served == 3 {
			t.w.count[threeEpochs]++
		}
		if s.returned {
			t.w.count[returnedAndOwns]++
		}
	}
}

// eligible: whoever may take over holds all that was acknowledged, and there is somebody.
func (t *truth) eligible() {
	w, some := t.w, false
	for _, m := range w.reg.newest().InSync {
		s := w.nodes[m.Node.sim()]
		if m.Incarnation != s.disk.Incarnation || s.reverted { // written checks it if it begins an epoch
			continue
		}
		some = true
		if n := LSN(len(t.acked)); n > 0 && !t.has(s, n) {
			w.fail("node %d may take over without LSN %d, which was acknowledged", s.i, t.lacks(s))
		}
	}
	if !some {
		w.fail("nobody may take over")
	}
}

// surveyed follows a node that has started from an earlier disk. If it goes on unverified after a
// second fault has cost the in-sync set a member, nothing is promised, and the run ends.
func (t *truth) surveyed(s *simNode, r *Ready) {
	if !s.reverted {
		return
	}
	w, c := t.w, &s.m.cfg
	degraded := len(c.InSync) < len(c.Replicas) || slices.ContainsFunc(c.InSync, func(m Member) bool {
		other := w.nodes[m.Node.sim()]
		return other != s && (other.lost || other.reverted)
	})
	switch {
	case r.Newer != NodeID{}:
		w.count[deferred]++
	case r.Unverified:
		w.excused = degraded && w.wrong == ""
		w.fail("node %d goes on unverified", s.i)
	case !s.m.verify.pending && len(s.pending)+len(r.Writes) == 0 && c.Version == w.reg.newest().Version && c.mayOwn(s.id, s.disk.Incarnation):
		s.reverted = false
		t.eligible()
	}
}

// agreed: likewise.
func (t *truth) agreed(c *Config) {
	for _, m := range c.InSync {
		if s := t.w.nodes[m.Node.sim()]; m.Incarnation == s.disk.Incarnation && s.lost {
			s.lost, s.returned = false, true
			t.w.count[returned]++
		}
	}
	if n := &t.w.count; n[dropped] > 0 && n[admitted] > 0 {
		n[shrunkAndGrown] = 1
	}
	t.eligible()
}

// read: while an owner may answer reads, nobody has acknowledged what it does not know.
func (t *truth) read(s *simNode) {
	if s.m == nil || s.clock() >= s.said.ReadUntil || t.w.plan.lawless {
		return
	}
	t.w.count[reads]++
	if s.said.Committed < LSN(len(t.acked)) {
		t.w.fail("node %d answers a read as of LSN %d, and %d was acknowledged", s.i, s.said.Committed, len(t.acked))
	}
}

// recovered reports whether a write was acknowledged since the faults ended.
func (t *truth) recovered() bool { return t.w.count[acked] > t.before }

// unsettled says what is missing: every node is to be in sync, and what is written is to be acknowledged.
func (t *truth) unsettled() string {
	g := &t.w.reg
	c := g.newest()
	s := t.w.nodes[c.Owner.sim()]
	switch {
	case s.said.Epoch != c.Epoch || !s.said.Serving || s.clock() >= s.said.ReadUntil:
		return "the owner does not serve"
	case slices.ContainsFunc(g.place, func(id NodeID) bool {
		return !slices.Contains(c.InSync, Member{id, t.w.nodes[id.sim()].disk.Incarnation})
	}):
		return "the in-sync set is not complete"
	case len(c.Replicas) != len(g.place):
		return "a node has the volume that is not to have it"
	case !t.recovered():
		return "no write is acknowledged"
	}
	return ""
}
