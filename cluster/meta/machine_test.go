package meta

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/internal/envelope"
)

// rig is a machine with nodes that hold leases.
type rig struct {
	*testing.T
	m *Machine
	n int
}

func newRig(t *testing.T, nodes int) *rig {
	r := &rig{T: t, m: NewMachine()}
	r.update(func(s *State) {
		for n := range nodes {
			Put(&s.Nodes, &Node{ID: id('n', n), Server: id('s', n), Name: fmt.Sprint("node", n), Address: "a:1", State: Up})
		}
	})
	for n := range nodes {
		r.lease(n, n)
	}
	return r
}

// do applies a command of a node's.
func (r *rig) do(node int, c Command) error {
	r.Helper()
	c.By, c.After = id('n', node), r.m.State().Index
	if c.ID == uuid.Nil {
		r.n++
		c.ID = id('c', r.n)
	}
	return r.apply(&c).Err
}

func (r *rig) apply(c *Command) Outcome {
	r.Helper()
	text, err := c.Encode()
	if err != nil {
		r.Fatal(err)
	}
	out, err := r.m.Apply(r.m.State().Index+1, 1, text)
	if err != nil {
		r.Fatal(err)
	}
	if err := r.m.State().Check(); err != nil {
		r.Fatal(err)
	}
	return out
}

func (r *rig) try(change func(*State)) error {
	r.Helper()
	next := r.m.State().Draft()
	change(next)
	u, err := r.m.State().Diff(next)
	if err != nil {
		r.Fatal(err)
	}
	if u == nil {
		r.Fatal("nothing was changed")
	}
	return r.do(0, Command{Update: u})
}

func (r *rig) update(change func(*State)) {
	r.Helper()
	r.want(r.try(change), nil)
}

func (r *rig) want(err, want error) {
	r.Helper()
	if !errors.Is(err, want) || want == nil && err != nil {
		r.Fatalf("got %v, want %v", err, want)
	}
}

func (r *rig) lease(node, journal int) {
	r.Helper()
	r.want(r.do(node, Command{Renew: r.m.State().renewal(id('n', node), id('j', journal))}), nil)
}

// renewal is what a node sends to renew its lease.
func (s *State) renewal(node, journal uuid.UUID) *Renew {
	r := &Renew{Length: time.Second, Journal: journal, Applied: s.Index}
	if l := s.Lease(node); l != nil {
		r.Revision = l.Revision
	}
	return r
}

func (r *rig) expire(node int) {
	r.Helper()
	r.want(r.do(0, Command{Expire: &Expire{id('n', node), r.m.State().Lease(id('n', node)).Revision}}), nil)
}

func (r *rig) config() *Configuration { return r.m.State().Configuration(id('v', 0)) }

// volume makes a volume that is in sync on all of its placement.
func (r *rig) volume(placement ...int) {
	r.Helper()
	v := &Volume{ID: id('v', 0), Policy: cache.DefaultPolicy, Name: "db", FirstEpoch: 7}
	for _, n := range placement {
		v.Placement = append(v.Placement, id('n', n))
	}
	r.update(func(s *State) { Put(&s.Volumes, v) })
	r.want(r.sync(placement[0], placement...), nil)
}

// sync has a node propose an in-sync set.
func (r *rig) sync(by int, nodes ...int) error {
	r.Helper()
	c := r.config()
	change := &Reconfigure{Volume: c.Volume, Version: c.Version}
	for _, n := range nodes {
		m := Member{Node: id('n', n), Incarnation: id('i', n)}
		if i := c.member(m.Node); i >= 0 {
			m = c.InSync[i]
		}
		change.InSync = append(change.InSync, m)
	}
	return r.do(by, Command{Reconfigure: change})
}

func (r *rig) take(by, owner int) error {
	r.Helper()
	return r.do(by, Command{TakeOver: &TakeOver{Moves: []Move{{r.config().Volume, r.config().Version, id('n', owner), false}}, Released: true}})
}

func TestTakeOver(t *testing.T) {
	r := newRig(t, 4)
	r.volume(0, 1, 2)
	if c := r.config(); c.Epoch != 7 || c.Owner != id('n', 0) || len(c.Replicas) != 3 {
		t.Fatalf("%+v", c)
	}
	r.want(r.take(1, 1), ErrRefused) // the owner has a lease
	leader := Command{TakeOver: &TakeOver{Moves: []Move{{r.config().Volume, r.config().Version, id('n', 1), false}}}}
	r.want(r.do(0, leader), ErrRefused) // the owner is the leader too, and has not said that it does not serve
	r.want(r.take(0, 3), ErrRefused)    // not in sync
	r.want(r.take(0, 0), nil)           // the owner in a new epoch
	r.want(r.take(0, 1), nil)           // handed over
	r.want(r.take(0, 0), ErrRefused)    // and gone
	if c := r.config(); c.Epoch != 9 || c.Owner != id('n', 1) {
		t.Fatalf("%+v", c)
	}
	revision, late := r.m.State().Lease(id('n', 1)).Revision, r.m.State().renewal(id('n', 1), id('j', 9))
	r.lease(1, 1)
	r.want(r.do(1, Command{Renew: late}), ErrConflict)
	r.want(r.do(2, Command{Expire: &Expire{id('n', 1), revision}}), ErrConflict) // renewed meanwhile
	r.want(r.take(2, 2), ErrRefused)
	r.expire(1)
	r.want(r.take(2, 1), ErrRefused) // the owner has no lease to serve with
	r.want(r.take(3, 2), nil)        // anybody may propose it now
	r.lease(1, 1)
	r.want(r.sync(1, 1, 2), ErrRefused) // deposed
	r.lease(2, 9)                       // it came back with another journal: nothing serves from the old one any more
	r.want(r.take(1, 2), ErrRefused)
	r.want(r.take(1, 1), nil)
	r.want(r.sync(1, 1, 0), nil)
	if c := r.config(); len(c.InSync) != 2 || len(c.Replicas) != 3 {
		t.Fatalf("%+v", c)
	}
	r.lease(0, 9)
	r.want(r.take(1, 0), ErrRefused) // in sync, but not with this journal
}

func TestHandOver(t *testing.T) {
	r := newRig(t, 4)
	r.volume(0, 1, 2)
	ask := func(owner int) error {
		r.Helper()
		return r.do(3, Command{HandOver: &HandOver{Moves: []Move{{r.config().Volume, r.config().Version, id('n', owner), false}}}})
	}
	wanted := func(node uuid.UUID) {
		t.Helper()
		if c := r.config(); c.Wanted != node {
			t.Fatalf("%+v, want %v", c, node)
		}
	}
	r.want(ask(3), ErrRefused) // not in sync
	version := r.config().Version
	r.want(ask(1), nil)
	wanted(id('n', 1))
	if c := r.config(); c.Version != version || c.Owner != id('n', 0) {
		t.Fatalf("%+v", c)
	}
	r.want(r.sync(0, 0, 1), nil) // others come and go
	wanted(id('n', 1))
	r.want(r.sync(0, 0, 1, 2), nil)
	r.want(r.sync(0, 0, 2), nil) // the wanted one leaves
	wanted(uuid.Nil)
	r.want(ask(2), nil)
	r.want(ask(0), nil) // taken back
	wanted(uuid.Nil)
	r.want(ask(2), nil)
	late := Command{HandOver: &HandOver{Moves: []Move{{r.config().Volume, r.config().Version, id('n', 2), false}}}}
	r.want(r.take(0, 2), nil)
	wanted(uuid.Nil)
	r.want(r.do(3, late), ErrConflict)
	r.expire(0)
	r.want(ask(0), ErrRefused)
	r.want(ask(2), nil) // the owner: nothing to take back
}

func TestProgress(t *testing.T) {
	r := newRig(t, 4)
	r.volume(0, 1, 2)
	want := func(redundancy Redundancy, loads ...Load) {
		t.Helper()
		s := r.m.State()
		if got := s.Redundancy(); got != redundancy {
			t.Errorf("%+v, want %+v", got, redundancy)
		}
		for n, l := range loads {
			if got := s.Loads()[id('n', n)]; got != l {
				t.Errorf("node %d: %+v, want %+v", n, got, l)
			}
		}
	}
	change := func(change func(*Volume)) {
		r.update(func(s *State) { v := *s.Volume(id('v', 0)); change(&v); Put(&s.Volumes, &v) })
	}
	want(Redundancy{Volumes: 1}, Load{1, 1, 0}, Load{0, 1, 0}, Load{0, 1, 0}, Load{})
	r.want(r.sync(0, 0, 1), nil)
	want(Redundancy{Volumes: 1, Behind: 1}, Load{1, 1, 1}, Load{0, 1, 1}, Load{0, 1, 0}, Load{})
	change(func(v *Volume) { v.Placement = []uuid.UUID{id('n', 1), id('n', 2), id('n', 3)} })
	want(Redundancy{Volumes: 1, Behind: 1}, Load{1, 1, 1}, Load{0, 1, 1}, Load{0, 1, 1}, Load{0, 1, 1})
	r.want(r.sync(0, 0, 1, 2, 3), nil)
	want(Redundancy{Volumes: 1}, Load{1, 1, 0}, Load{0, 1, 0}, Load{0, 1, 0}, Load{0, 1, 0})
	r.want(r.take(0, 1), nil)
	r.want(r.sync(1, 1, 2, 3), nil)
	want(Redundancy{Volumes: 1}, Load{}, Load{1, 1, 0}, Load{0, 1, 0}, Load{0, 1, 0})
	change(func(v *Volume) { v.Copies = 5 })
	want(Redundancy{Volumes: 1, Lacking: 1})
	change(func(v *Volume) { v.Copies, v.Placement = 1, v.Placement[:1] })
	r.want(r.sync(1, 1), nil)
	want(Redundancy{Volumes: 1}, Load{}, Load{1, 1, 1}, Load{}, Load{})
}

func TestInSyncSet(t *testing.T) {
	r := newRig(t, 5)
	r.volume(0, 1, 2)
	r.want(r.sync(1, 0, 1), ErrRefused)    // not the owner
	r.want(r.sync(0, 1, 2), ErrRefused)    // without the owner
	r.want(r.sync(0, 0), ErrRefused)       // less than a majority
	r.want(r.sync(0, 0, 0, 1), ErrRefused) // twice
	r.want(r.sync(0, 0, 1, 3), ErrRefused) // it shall not have the volume
	r.want(r.sync(0, 0, 1), nil)
	version := r.config().Version
	r.want(r.sync(0, 0, 1), nil) // gives up whatever is under way for the version before
	r.want(r.do(0, Command{Reconfigure: &Reconfigure{Volume: id('v', 0), Version: version, InSync: r.config().InSync}}), ErrConflict)

	// Node 3 takes the place of node 1. Nobody leaves before it is there.
	place := func(nodes ...int) func(*State) {
		return func(s *State) {
			v := *s.Volume(id('v', 0))
			v.Placement = nil
			for _, n := range nodes {
				v.Placement = append(v.Placement, id('n', n))
			}
			Put(&s.Volumes, &v)
		}
	}
	replicas := func(want ...int) {
		t.Helper()
		c := r.config()
		var got []int
		for _, n := range c.Replicas {
			got = append(got, int(n[15])-1)
		}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Fatalf("replicas %v, want %v", got, want)
		}
	}
	r.update(place(0, 2, 3))
	r.want(r.sync(0, 0, 2), nil)
	replicas(0, 1, 2)
	r.want(r.sync(0, 0, 2, 3), nil)
	replicas(0, 2, 3)
	gone := func(n int) func(*State) {
		return func(s *State) {
			x := *s.Node(id('n', n))
			x.State = Gone
			Put(&s.Nodes, &x)
		}
	}
	r.want(r.try(gone(3)), ErrRefused) // a replica is there
	r.update(gone(1))
	r.want(r.try(func(s *State) { x := *s.Node(id('n', 1)); x.State = Up; Put(&s.Nodes, &x) }), ErrRefused)
	r.want(r.do(1, Command{Renew: r.m.State().renewal(id('n', 1), id('j', 1))}), ErrRefused)

	// To one replica, and to three again, never below a majority.
	r.update(place(0))
	r.want(r.sync(0, 0), nil)
	replicas(0)
	r.update(place(0, 2, 4))
	replicas(0)
	r.want(r.sync(0, 0, 2), nil)
	replicas(0, 2)
	r.want(r.sync(0, 0), ErrRefused)
	r.want(r.sync(0, 0, 2, 4), nil)
	replicas(0, 2, 4)
}

func TestUpdateRules(t *testing.T) {
	r := newRig(t, 2)
	r.volume(0, 1)
	for name, change := range map[string]func(*State){
		"a name twice": func(s *State) {
			Put(&s.Volumes, &Volume{ID: id('v', 1), Policy: cache.DefaultPolicy, Name: "db", FirstEpoch: 1, Placement: []uuid.UUID{id('n', 0)}})
		},
		"no epoch": func(s *State) {
			Put(&s.Volumes, &Volume{ID: id('v', 1), Policy: cache.DefaultPolicy, Name: "x", Placement: []uuid.UUID{id('n', 0)}})
		},
		"an unknown node": func(s *State) {
			Put(&s.Volumes, &Volume{ID: id('v', 1), Policy: cache.DefaultPolicy, Name: "x", FirstEpoch: 1, Placement: []uuid.UUID{id('n', 5)}})
		},
		"an even number of replicas": func(s *State) { v := *s.Volume(id('v', 0)); v.Copies = 2; Put(&s.Volumes, &v) },
		"another first epoch":        func(s *State) { v := *s.Volume(id('v', 0)); v.FirstEpoch++; Put(&s.Volumes, &v) },
		"a LUN of nothing":           func(s *State) { Put(&s.Targets, &Target{Name: "t", LUNs: []LUN{{Number: 0, Volume: id('v', 1)}}}) },
		"a LUN twice": func(s *State) {
			Put(&s.Targets, &Target{Name: "t", LUNs: []LUN{{Number: 0, Volume: id('v', 0)}, {Number: 0, Volume: id('v', 0)}}})
		},
		"an initiator twice":      func(s *State) { Put(&s.Targets, &Target{Name: "t", ACLs: []ACL{{Initiator: "i"}, {Initiator: "i"}}}) },
		"a node forgotten":        func(s *State) { Delete(&s.Nodes, id('n', 1)) },
		"a node with another key": func(s *State) { n := *s.Node(id('n', 1)); n.Key = []byte("x"); Put(&s.Nodes, &n) },
		"a node's name twice":     func(s *State) { n := *s.Node(id('n', 1)); n.Name = "node0"; Put(&s.Nodes, &n) },
		"reservation of nothing":  func(s *State) { Put(&s.Reservations, &Reservations{Volume: id('v', 1)}) },
		"a reservation of nobody": func(s *State) { Put(&s.Reservations, &Reservations{Volume: id('v', 0), Type: 1}) },
		"a nexus registered twice": func(s *State) {
			Put(&s.Reservations, &Reservations{Volume: id('v', 0), Registrants: []Registrant{{"i", "t", 1, 1, false}, {"i", "t", 1, 2, false}}})
		},
	} {
		if err := r.try(change); !errors.Is(err, ErrRefused) {
			t.Errorf("%s: %v", name, err)
		}
	}
	before := r.m.State()
	r.update(func(s *State) {
		Put(&s.Targets, &Target{Name: "t", LUNs: []LUN{{Number: 0, Volume: id('v', 0)}}})
		Put(&s.Reservations, &Reservations{Volume: id('v', 0), Type: 7, Registrants: []Registrant{{"i", "t", 1, 1, true}, {"i", "t", 2, 1, true}, {"i", "u", 1, 1, true}}})
	})
	r.want(r.try(func(s *State) { Delete(&s.Volumes, id('v', 0)) }), ErrRefused) // mapped
	r.update(func(s *State) { Delete(&s.Volumes, id('v', 0)); Delete(&s.Targets, "t") })
	if s := r.m.State(); s.Configuration(id('v', 0)) != nil || s.Reserved(id('v', 0)) != nil {
		t.Fatal("what is about a volume outlived it")
	}

	// From a state that is not the newest any more.
	next := before.Draft()
	Put(&next.Volumes, &Volume{ID: id('v', 0), Policy: cache.DefaultPolicy, Name: "back", FirstEpoch: 9, Placement: []uuid.UUID{id('n', 0)}})
	u, err := before.Diff(next)
	if err != nil {
		t.Fatal(err)
	}
	r.want(r.do(0, Command{Update: u}), ErrConflict)

	// Records that were put back as they were are no change, whatever their revision.
	s := r.m.State()
	next = s.Draft()
	same := *s.Nodes[0]
	same.Revision = 0
	Put(&next.Nodes, &same)
	if u, err := s.Diff(next); u != nil || err != nil {
		t.Fatalf("%+v, %v", u, err)
	}
	next.Nodes = append(next.Nodes, next.Nodes[0])
	if _, err := s.Diff(next); err == nil {
		t.Fatal("a table out of order was accepted")
	}
}

func TestDecidedOnce(t *testing.T) {
	r := newRig(t, 1)
	set := func(n int, value string) *Command {
		next := r.m.State().Draft()
		Put(&next.Settings, &Setting{Name: "x", Value: value})
		u, err := r.m.State().Diff(next)
		if err != nil {
			t.Fatal(err)
		}
		return &Command{ID: uuid.UUID{0: 'x', 14: byte(n >> 8), 15: byte(n)}, After: r.m.State().Index, Update: u}
	}
	first, late := set(1, "a"), set(2, "b")
	done := r.apply(first)
	refused := r.apply(late)
	if done.Err != nil || !errors.Is(refused.Err, ErrConflict) {
		t.Fatal(done, refused)
	}
	r.update(func(s *State) { Delete(&s.Settings, "x") })
	// What would be possible now, and was decided before, stays decided; through a snapshot too.
	for range 2 {
		if again := r.apply(first); again != done {
			t.Fatalf("%v, then %v", done, again)
		}
		if again := r.apply(late); again.Index != refused.Index || !errors.Is(again.Err, ErrConflict) || again.Err.Error() != refused.Err.Error() {
			t.Fatalf("%v, then %v", refused, again)
		}
		if r.m.State().Setting("x") != "" {
			t.Fatal("a command was run twice")
		}
		m, err := Restore(bytes.NewReader(encoded(t, r.m)))
		if err != nil {
			t.Fatal(err)
		}
		r.m = m
	}
	for n := range remembered + 1 {
		r.apply(set(100+n, fmt.Sprint(n)))
	}
	if out := r.apply(first); !errors.Is(out.Err, ErrForgotten) || r.m.State().Setting("x") == "a" {
		t.Fatalf("a command that is forgotten: %v", out)
	}
	r.want(r.apply(set(3, "new")).Err, nil)
	if len(r.m.known) != remembered || len(r.m.past) != remembered {
		t.Fatalf("%d and %d commands are remembered", len(r.m.known), len(r.m.past))
	}
}

func TestRecoverRaisesEpochs(t *testing.T) {
	r := newRig(t, 3)
	r.volume(0, 1, 2)
	before := r.config()
	r.want(r.m.Recover(id('n', 1), Recovery{}), nil)
	if err := r.m.State().Check(); err != nil {
		t.Fatal(err)
	}
	if c := r.config(); c.Epoch < before.Epoch+epochsLost || !c.Recovered || c.Version == before.Version {
		t.Fatalf("%+v", c)
	}
	for n := range 3 {
		if s := r.m.State(); !s.Lease(id('n', n)).Expired || (s.Node(id('n', n)).Server == uuid.Nil) != (n != 1) {
			t.Fatalf("node %d: %+v, %+v", n, s.Lease(id('n', n)), s.Node(id('n', n)))
		}
	}
	r.lease(1, 1)
	r.want(r.take(1, 1), nil)
	r.want(r.sync(1, 0, 1, 2), nil)
	if !r.config().Recovered {
		t.Fatal("the mark went without a word of the owner")
	}
	c := r.config()
	r.want(r.do(1, Command{Reconfigure: &Reconfigure{Volume: c.Volume, Version: c.Version, InSync: c.InSync, Compared: true}}), nil)
	if r.config().Recovered {
		t.Fatal("the mark stayed")
	}
}

func TestRecoverWithWhatIsLeft(t *testing.T) {
	r := newRig(t, 4)
	r.volume(0, 1, 2)
	before := r.config()
	lost := []uuid.UUID{id('n', 0), id('n', 3)}
	heir := Heir{Volume: id('v', 99), Member: Member{Node: id('n', 2), Incarnation: id('i', 2), Journal: id('j', 2)}, Above: 1 << 40}
	if err := r.m.Recover(id('n', 1), Recovery{Lost: lost, Heirs: []Heir{heir}}); !errors.Is(err, ErrRefused) || r.config() != before {
		t.Fatalf("a volume that does not exist has an heir: %v", err)
	}
	heir.Volume = before.Volume
	r.want(r.m.Recover(id('n', 1), Recovery{Lost: lost, Heirs: []Heir{heir}}), nil)
	s, c := r.m.State(), r.config()
	if c.Owner != id('n', 2) || len(c.InSync) != 1 || c.InSync[0] != heir.Member || len(c.Replicas) != 1 || !c.Recovered || c.Epoch != 1<<40+epochsLost {
		t.Errorf("%+v", c)
	}
	if s.Node(id('n', 0)).State != Draining || s.Node(id('n', 3)).State != Draining || s.Node(id('n', 1)).State != Up || s.Node(id('n', 2)).State != Up {
		t.Errorf("%+v", s.Nodes)
	}
	heir.Node = id('n', 3) // it was not to hold the volume, and is the only one that does
	r.want(r.m.Recover(id('n', 0), Recovery{Lost: []uuid.UUID{id('n', 1)}, Heirs: []Heir{heir}}), nil)
	if v := r.m.State().Volumes[0]; !slices.Equal(v.Placement, []uuid.UUID{id('n', 3), id('n', 0), id('n', 2)}) { // the others keep what they hold
		t.Errorf("%+v", v)
	}
	if r.m.State().Node(id('n', 0)).State != Up {
		t.Error("the only node that there is drains")
	}
}

func TestSuccessor(t *testing.T) {
	r := newRig(t, 4)
	r.volume(0, 1, 2, 3)
	state := func(n int, state NodeState) {
		r.update(func(s *State) { x := *s.Node(id('n', n)); x.State = state; Put(&s.Nodes, &x) })
	}
	want := func(node int, owned map[uuid.UUID]int) {
		t.Helper()
		var id0 uuid.UUID
		if node >= 0 {
			id0 = id('n', node)
		}
		if got := r.m.State().Successor(r.config(), owned); got != id0 {
			t.Fatalf("%v, want node %d", got, node)
		}
	}
	want(1, nil)
	want(3, map[uuid.UUID]int{id('n', 1): 2, id('n', 2): 2, id('n', 3): 1})
	state(1, Draining)
	want(2, nil)
	r.expire(2)
	want(3, nil)
	r.lease(3, 9)
	want(1, nil) // draining is better than nobody
	r.expire(1)
	want(-1, nil)
}

func TestCommandBytes(t *testing.T) {
	w := newWorld(1)
	for range 200 {
		text, _ := w.next(t)
		for n := range text {
			if _, err := Decode(text[:n]); !errors.Is(err, ErrCorrupt) {
				t.Fatalf("%d bytes of %s: %v", n, text, err)
			}
		}
	}
	good, err := w.command().Encode()
	if err != nil {
		t.Fatal(err)
	}
	newer := append([]byte{Version + 1}, good[1:]...)
	if _, err := Decode(newer); !errors.Is(err, ErrUnknown) {
		t.Errorf("a newer version: %v", err)
	}
	for _, text := range []string{`"expire":{}}`, `}`, `"expire":{},"renew":{}}`, `"expire":{},"more":1}`, `"expire":{}}{}`} {
		if _, err := Decode(append([]byte("\x01"+`{"id":"6f1f7a55-5a0b-4b7c-9c0e-0123456789ab",`), text...)); (err == nil) != (text == `"expire":{}}`) {
			t.Errorf("%s: %v", text, err)
		}
	}
	if _, err := (&Command{ID: uuid.New(), Update: &Update{Settings: []Edit[string, *Setting]{{Record: &Setting{Value: strings.Repeat("x", MaxCommand)}}}}}).Encode(); !errors.Is(err, ErrRefused) {
		t.Errorf("a command that is too large: %v", err)
	}
	before := w.m.State()
	if _, err := w.m.Apply(w.index+1, 1, newer); !errors.Is(err, ErrUnknown) || w.m.State() != before {
		t.Errorf("a newer command was applied: %v", err)
	}
	if _, err := w.m.Apply(w.index, 1, good); !errors.Is(err, ErrCorrupt) || w.m.State() != before {
		t.Errorf("an entry was applied twice: %v", err)
	}
}

func TestSnapshotBytes(t *testing.T) {
	w := newWorld(2)
	for range 300 {
		w.next(t)
	}
	text := encoded(t, w.m)
	for n := 0; n < len(text); n += 1 + len(text)/500 {
		if _, err := Restore(bytes.NewReader(text[:n])); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("%d bytes: %v", n, err)
		}
	}
	newer := bytes.Replace(text, []byte("isergate-state 1 "), []byte("isergate-state 2 "), 1)
	if _, err := Restore(bytes.NewReader(newer)); !errors.Is(err, ErrUnknown) {
		t.Errorf("a newer version: %v", err)
	}
}

func FuzzCommand(f *testing.F) {
	w := newWorld(3)
	for range 50 {
		c := w.command()
		text, err := c.Encode()
		if err != nil {
			f.Fatal(err)
		}
		if _, err := w.m.Apply(w.m.State().Index+1, 1, text); err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	start, err := w.m.Snapshot().Encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		m, err := Restore(bytes.NewReader(start))
		if err != nil {
			t.Fatal(err)
		}
		out, err := m.Apply(m.State().Index+1, 1, text)
		if err != nil {
			return
		}
		if err := m.State().Check(); err != nil {
			t.Fatalf("%v after %q, which was decided as %v", err, text, out)
		}
		if _, err := Restore(bytes.NewReader(encoded(t, m))); err != nil {
			t.Fatal(err)
		}
	})
}

// wrapped puts a body into the envelope of a snapshot, so that the fuzzer gets past the checksum.
func wrapped(body []byte) []byte {
	text, err := envelope.Encode(snapshotMagic, Version, json.RawMessage(body))
	if err != nil {
		return nil // no JSON
	}
	return text
}

func FuzzSnapshot(f *testing.F) {
	w := newWorld(4)
	for range 30 {
		text, err := w.command().Encode()
		if err != nil {
			f.Fatal(err)
		}
		if _, err := w.m.Apply(w.m.State().Index+1, 1, text); err != nil {
			f.Fatal(err)
		}
	}
	text, err := w.m.Snapshot().Encode()
	if err != nil {
		f.Fatal(err)
	}
	_, body, _ := bytes.Cut(text, []byte("\n"))
	f.Add(body)
	f.Fuzz(func(t *testing.T, body []byte) {
		m, err := Restore(bytes.NewReader(wrapped(body)))
		if err != nil {
			return
		}
		if again, err := Restore(bytes.NewReader(encoded(t, m))); err != nil || !bytes.Equal(encoded(t, m), encoded(t, again)) {
			t.Fatalf("%v: what was restored is saved as something else", err)
		}
	})
}

func BenchmarkApply(b *testing.B) {
	w := newWorld(5)
	m := w.m
	apply := func(c *Command) {
		text, err := c.Encode()
		if err != nil {
			b.Fatal(err)
		}
		if out, err := m.Apply(m.State().Index+1, 1, text); err != nil || out.Err != nil {
			b.Fatal(err, out)
		}
	}
	update := func(change func(*State)) {
		next := m.State().Draft()
		change(next)
		u, err := m.State().Diff(next)
		if err != nil {
			b.Fatal(err)
		}
		apply(&Command{ID: uuid.New(), After: m.State().Index, Update: u})
	}
	node := id('n', 0)
	update(func(s *State) { Put(&s.Nodes, &Node{ID: node, Name: "n", Address: "a", State: Up}) })
	renew := func() {
		apply(&Command{ID: uuid.New(), After: m.State().Index, By: node, Renew: m.State().renewal(node, node)})
	}
	renew()
	update(func(s *State) {
		target := &Target{Name: "t"}
		for n := range 4096 {
			v := uuid.UUID{0: 'v', 14: byte(n >> 8), 15: byte(n)}
			Put(&s.Volumes, &Volume{ID: v, Policy: cache.DefaultPolicy, Name: fmt.Sprint(n), FirstEpoch: 1, Placement: []uuid.UUID{node}})
			target.LUNs = append(target.LUNs, LUN{Number: uint16(n), Volume: v})
		}
		Put(&s.Targets, target)
	})
	b.Run("renew", func(b *testing.B) {
		for b.Loop() {
			renew()
		}
	})
	b.Run("reserve", func(b *testing.B) {
		for b.Loop() {
			update(func(s *State) {
				Put(&s.Reservations, &Reservations{Volume: s.Volumes[0].ID, Generation: uint32(s.Index)})
			})
		}
	})
	b.Run("snapshot", func(b *testing.B) {
		for b.Loop() {
			m.Snapshot()
		}
	})
	b.Run("encode", func(b *testing.B) {
		for b.Loop() {
			if _, err := m.Snapshot().Encode(); err != nil {
				b.Fatal(err)
			}
		}
	})
}
