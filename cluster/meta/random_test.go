package meta

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/internal/testtier"
)

// id returns the n-th identity of a kind.
func id(kind byte, n int) uuid.UUID { return uuid.UUID{0: kind, 15: byte(n + 1)} }

// world makes commands of all kinds up, most of them from the state as it is, some from nowhere.
type world struct {
	*rand.Rand
	m     *Machine
	index uint64
	sent  []*Command
}

func newWorld(seed uint64) *world {
	return &world{Rand: rand.New(rand.NewPCG(seed, 0)), m: NewMachine()}
}

func (w *world) node() uuid.UUID   { return id('n', w.IntN(6)) }
func (w *world) volume() uuid.UUID { return id('v', w.IntN(6)) }
func (w *world) one(n int) bool    { return w.IntN(n) == 0 }

func (w *world) nodes() (some []uuid.UUID) {
	for _, n := range w.Perm(6)[:1+w.IntN(4)] {
		some = append(some, id('n', n))
	}
	return some
}

// command returns something to do.
func (w *world) command() *Command {
	s := w.m.State()
	c := &Command{ID: id('c', 0), After: s.Index, By: w.node()}
	w.read(c.ID[1:9])
	switch w.IntN(13) {
	case 0, 1, 2:
		c.Renew = s.renewal(c.By, id('j', int(c.By[15])+w.IntN(20)/19*100))
		c.Renew.Revision -= uint64(w.IntN(20) / 19)
	case 3:
		c.Expire = &Expire{Node: w.node()}
		if l := s.Lease(c.Expire.Node); l != nil {
			c.Expire.Revision = l.Revision - uint64(w.IntN(8)/7)
		}
	case 4, 5, 6:
		t := &TakeOver{Released: w.one(2)}
		for range 1 + w.IntN(8)/7 {
			m := Move{Volume: w.volume(), Owner: w.node()}
			if was := s.Configuration(m.Volume); was != nil {
				m.Version = was.Version - uint64(w.IntN(8)/7)
				if !w.one(4) {
					m.Owner = was.InSync[w.IntN(len(was.InSync))].Node
				}
				if w.one(2) {
					c.By = was.Owner
				}
			}
			t.Moves = append(t.Moves, m)
		}
		c.TakeOver = t
	case 7, 8, 9:
		r := &Reconfigure{Volume: w.volume(), Compared: w.one(4)}
		if was := s.Configuration(r.Volume); was != nil {
			r.Version, r.InSync = was.Version-uint64(w.IntN(8)/7), slices.Clone(was.InSync)
			if !w.one(8) {
				c.By = was.Owner
			}
			if len(r.InSync) > 0 && w.one(2) {
				r.InSync = slices.Delete(r.InSync, 0, 1)
			}
			if w.one(2) {
				r.InSync = append(r.InSync, Member{Node: w.node(), Incarnation: id('i', w.IntN(4))})
			}
			w.Shuffle(len(r.InSync), func(i, j int) { r.InSync[i], r.InSync[j] = r.InSync[j], r.InSync[i] })
		}
		c.Reconfigure = r
	case 10:
		m := Move{Volume: w.volume(), Owner: w.node()}
		if was := s.Configuration(m.Volume); was != nil {
			m.Version = was.Version - uint64(w.IntN(8)/7)
			if !w.one(4) {
				m.Owner = was.InSync[w.IntN(len(was.InSync))].Node
			}
		}
		c.HandOver = &HandOver{Moves: []Move{m}}
	default:
		next := s.Draft()
		for range 1 + w.IntN(3) {
			w.edit(next)
		}
		u, err := s.Diff(next)
		if err != nil {
			panic(err)
		}
		if u == nil {
			u = &Update{}
		}
		c.Update = u
	}
	if len(w.sent) > 0 && w.one(10) {
		c = w.sent[w.IntN(len(w.sent))] // sent again
	}
	w.sent = append(w.sent, c)
	return c
}

func (w *world) read(b []byte) {
	for i := range b {
		b[i] = byte(w.Uint32())
	}
}

// edit changes something in a draft.
func (w *world) edit(s *State) {
	switch w.IntN(8) {
	case 0, 1:
		n := w.node()
		r := Node{ID: n, Server: id('s', int(n[15])), Name: n.String(), Address: "a:1", State: Up, Portals: []Portal{{"p:3260", "auto"}}}
		if was := s.Node(n); was != nil {
			r = *was
			r.State = []NodeState{Up, Up, Up, Up, Draining, Draining, Joining, Gone}[w.IntN(8)]
		}
		if w.one(30) {
			Delete(&s.Nodes, n)
		} else {
			Put(&s.Nodes, &r)
		}
	case 2, 3:
		v := w.volume()
		r := Volume{ID: v, Name: fmt.Sprint("v", w.IntN(8)), Policy: cache.DefaultPolicy, FirstEpoch: uint64(w.IntN(9)), Created: time.Unix(int64(w.IntN(9)), 0).UTC()}
		if was := s.Volume(v); was != nil {
			r = *was
		}
		r.Placement = w.nodes()
		if w.one(4) {
			r.Name, r.Rollback = fmt.Sprint("v", w.IntN(8)), []uuid.UUID{{}, {1}}[w.IntN(2)]
		}
		if w.one(6) {
			Delete(&s.Volumes, v)
		} else {
			Put(&s.Volumes, &r)
		}
	case 4:
		t := &Target{Name: fmt.Sprint("iqn.", w.IntN(4))}
		for n := range w.IntN(4) {
			t.LUNs = append(t.LUNs, LUN{Number: uint16(n), Volume: w.volume(), Exclusive: w.one(3)})
			t.ACLs = append(t.ACLs, ACL{Initiator: fmt.Sprint("host", w.IntN(9)), CHAP: &CHAP{User: "u", Secret: []byte("sealed")}})
		}
		Put(&s.Targets, t)
	case 5:
		r := &Reservations{Volume: w.volume(), Generation: w.Uint32(), Type: uint8(w.IntN(10))}
		for n := range w.IntN(4) {
			r.Registrants = append(r.Registrants, Registrant{Initiator: fmt.Sprint("host", n), Port: 1, Key: 7, Holder: n == 0 || r.Type > 6})
		}
		Put(&s.Reservations, r)
	case 6:
		Put(&s.Settings, &Setting{Name: fmt.Sprint(w.IntN(3)), Value: fmt.Sprint(w.Uint32())})
		Delete(&s.Settings, fmt.Sprint(w.IntN(3)))
		Put(&s.Buckets, &Bucket{URL: "mem:", Conditional: "honoured"})
	case 7:
		Put(&s.Tokens, &Token{ID: id('t', w.IntN(3)), Expires: time.Unix(1, 0).UTC()})
		Put(&s.Authorities, &Authority{Fingerprint: fmt.Sprint(w.IntN(3)), Created: time.Unix(1, 0).UTC()})
	}
}

// next applies one more command, and returns it as it stands in the log.
func (w *world) next(t *testing.T) (text []byte, out Outcome) {
	t.Helper()
	text, err := w.command().Encode()
	if err != nil {
		t.Fatal(err)
	}
	w.index += 1 + uint64(w.IntN(2))
	if out, err = w.m.Apply(w.index, 1+w.index/100, text); err != nil {
		t.Fatal(err)
	}
	return text, out
}

func encoded(t *testing.T, m *Machine) []byte {
	t.Helper()
	text, err := m.Snapshot().Encode()
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// TestReplicasAgree runs random commands on two machines, one of which is saved and restored now and then. They agree byte for byte, every state
// keeps the rules, a command that is refused changes nothing, and ownership moves by the rules of DESIGN.md alone.
func TestReplicasAgree(t *testing.T) {
	first, last := testtier.Seeds(t, 12, 12, 1000)
	done := map[string]int{}
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			w, other := newWorld(seed), NewMachine()
			for range 500 {
				before := w.m.State()
				tables := before.Draft()
				text, out := w.next(t)
				after := w.m.State()
				if !reflect.DeepEqual(before, tables) {
					t.Fatalf("seed %d: %s modified the previous state", seed, text)
				}
				if err := after.Check(); err != nil {
					t.Fatalf("seed %d, entry %d: %v after %s", seed, w.index, err, text)
				}
				c, err := Decode(text)
				if err != nil {
					t.Fatal(err)
				}
				if out.Err != nil && w.index%8 == 0 && !bytes.Equal(content(t, before), content(t, after)) {
					t.Fatalf("seed %d: %s was refused (%v) and changed something", seed, text, out.Err)
				}
				if out.Err == nil && out.Index == w.index {
					done[kindOf(c)]++
				}
				if err := moved(before, after, c); err != nil {
					t.Fatalf("seed %d, entry %d: %v after %s", seed, w.index, err, text)
				}
				twin, err := other.Apply(w.index, 1+w.index/100, text)
				if err != nil || twin.Index != out.Index || fmt.Sprint(twin.Err) != fmt.Sprint(out.Err) || errors.Is(twin.Err, ErrConflict) != errors.Is(out.Err, ErrConflict) {
					t.Fatalf("seed %d: %v, %v here and %v there", seed, err, out, twin)
				}
				if w.one(100) {
					if other, err = Restore(bytes.NewReader(encoded(t, other))); err != nil {
						t.Fatalf("seed %d: %v", seed, err)
					}
				}
			}
			if !bytes.Equal(encoded(t, w.m), encoded(t, other)) {
				t.Fatalf("seed %d: the machines differ", seed)
			}
		})
	}
	t.Log(done)
	for _, kind := range []string{"update", "renew", "expire", "takeover", "reconfigure", "handover"} {
		if done[kind] <= int(last-first) {
			t.Errorf("only %d commands of kind %s were done", done[kind], kind)
		}
	}
}

func kindOf(c *Command) string {
	switch {
	case c.Update != nil:
		return "update"
	case c.Renew != nil:
		return "renew"
	case c.Expire != nil:
		return "expire"
	case c.TakeOver != nil:
		return "takeover"
	case c.HandOver != nil:
		return "handover"
	}
	return "reconfigure"
}

// content is a state without its place in the log.
func content(t *testing.T, s *State) []byte {
	c := *s
	c.Index, c.Term = 0, 0
	text, err := (&Snapshot{State: &c}).Encode()
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// moved says what is wrong with how the configurations changed. It knows the protocol's rules, not the machine's code.
func moved(before, after *State, c *Command) error {
	for _, is := range after.Configurations {
		was := before.Configuration(is.Volume)
		if was == nil || was == is {
			continue
		}
		if is.Wanted != uuid.Nil && (is.Wanted == is.Owner || is.member(is.Wanted) < 0) {
			return errors.New("the next owner is this one, or not in sync")
		}
		if c.HandOver != nil {
			same := *is
			same.Wanted = was.Wanted
			if !reflect.DeepEqual(&same, was) {
				return errors.New("a wish changed more than who is wanted")
			}
			continue
		}
		if is.Version != was.Version+1 {
			return fmt.Errorf("version %d after %d", is.Version, was.Version)
		}
		if is.Owner != was.Owner || is.Epoch != was.Epoch {
			old, now := before.Lease(was.Owner), before.Lease(is.Owner)
			i := is.member(is.Owner)
			switch {
			case is.Epoch != was.Epoch+1:
				return fmt.Errorf("epoch %d after %d", is.Epoch, was.Epoch)
			case (c.By != was.Owner || !c.TakeOver.Released) && !old.Expired && old.Journal == was.InSync[was.member(was.Owner)].Journal:
				return errors.New("an owner lost its volume while it had a lease")
			case is.Wanted != uuid.Nil:
				return errors.New("a wish outlived the epoch")
			case !slices.Equal(is.InSync, was.InSync) || now.Expired || now.Journal != is.InSync[i].Journal:
				return errors.New("the new owner may not have what was committed")
			}
			continue
		}
		if c.By != was.Owner {
			return errors.New("somebody else than the owner changed the in-sync set")
		}
		kept := 0
		for _, m := range is.InSync {
			if slices.Contains(was.InSync, m) {
				kept++
			}
		}
		if kept == 0 {
			return errors.New("nobody is left who was in sync")
		}
	}
	return nil
}
