package cluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/internal/testtier"
)

// duty is what the owner of a volume has to do next (DESIGN.md, "What an owner does"), if there is nothing to copy; nil if nothing is. Up tells which nodes it reaches.
func duty(s *meta.State, c *meta.Configuration, up func(uuid.UUID) bool) *meta.Command {
	placed := func(id uuid.UUID) bool { return slices.Contains(s.Volume(c.Volume).Placement, id) }
	if c.Wanted != uuid.Nil {
		return &meta.Command{TakeOver: &meta.TakeOver{Moves: []meta.Move{{Volume: c.Volume, Version: c.Version, Owner: c.Wanted}}, Released: true}}
	}
	in := func(set []meta.Member, id uuid.UUID) bool {
		return slices.ContainsFunc(set, func(m meta.Member) bool { return m.Node == id })
	}
	all := func(has func(uuid.UUID) bool) bool {
		return !slices.ContainsFunc(s.Volume(c.Volume).Placement, func(id uuid.UUID) bool { return !has(id) })
	}
	propose := func(set []meta.Member) *meta.Command {
		return &meta.Command{Reconfigure: &meta.Reconfigure{Volume: c.Volume, Version: c.Version, InSync: set}}
	}
	complete := all(func(id uuid.UUID) bool { return in(c.InSync, id) })
	for _, id := range s.Volume(c.Volume).Placement {
		if l := s.Lease(id); !in(c.InSync, id) && up(id) && l != nil && !l.Expired {
			return propose(append(slices.Clone(c.InSync), meta.Member{Node: id, Incarnation: l.Journal}))
		}
	}
	spread := all(func(id uuid.UUID) bool { return slices.Contains(c.Replicas, id) })
	for i, m := range c.InSync {
		if m.Node == c.Owner || up(m.Node) && !(complete && !placed(m.Node)) {
			continue
		}
		set, replicas := slices.Delete(slices.Clone(c.InSync), i, i+1), 0
		for _, id := range c.Replicas {
			if !spread || placed(id) || in(set, id) {
				replicas++
			}
		}
		if 2*len(set) > replicas {
			return propose(set)
		}
	}
	if spread && slices.ContainsFunc(c.Replicas, func(id uuid.UUID) bool { return !placed(id) && !in(c.InSync, id) }) {
		return propose(c.InSync)
	}
	return nil
}

// country is a cluster without network, disk and real time, in which nodes come, drain, fail and return.
type country struct {
	clockwork
	seed    uint64
	now     time.Time
	down    map[uuid.UUID]bool
	duties  steward
	balance balance
	late    *meta.Command // proposed by the leader, and on its way
	moved   time.Time     // when the leader last wanted volumes to move
}

func (w *country) fail(format string, args ...any) {
	w.Helper()
	w.Fatalf("seed %d, %v: %s", w.seed, w.now.Sub(time.Unix(0, 0)), fmt.Sprintf(format, args...))
}

func (w *country) join() {
	w.update(func(s *meta.State) {
		n := len(s.Nodes)
		meta.Put(&s.Nodes, &meta.Node{ID: nodeID(n), Name: fmt.Sprint(n), Address: "a", Zone: fmt.Sprint(w.IntN(4)), State: meta.Up})
	})
}

func (w *country) create() {
	s := w.machine.State()
	n := len(s.Volumes)
	v := &meta.Volume{ID: uuid.UUID{0: 'v', 15: byte(n)}, Name: fmt.Sprint(n), Policy: cache.DefaultPolicy, FirstEpoch: 1, SizeBytes: w.Int64N(1 << 40), Copies: []int{0, 0, 0, 1, 3, 5}[w.IntN(6)]}
	if begin(s, v, nodeID(w.IntN(len(s.Nodes))), nil) == nil {
		w.update(func(s *meta.State) { meta.Put(&s.Volumes, v) })
	}
}

// change has one thing happen to the country.
func (w *country) change() {
	s := w.machine.State()
	n := s.Nodes[w.IntN(len(s.Nodes))]
	switch w.IntN(8) {
	case 0:
		if len(s.Nodes) < 9 {
			w.join()
		}
	case 1, 2:
		if len(s.Volumes) < 24 {
			w.create()
		}
	case 3:
		w.down[n.ID] = len(w.down) < 2
	case 4, 5:
		clear(w.down)
	case 6:
		w.update(func(s *meta.State) {
			x := *n
			x.State = map[meta.NodeState]meta.NodeState{meta.Up: meta.Draining, meta.Draining: meta.Up}[n.State]
			meta.Put(&s.Nodes, &x)
		})
	case 7:
		if len(s.Volumes) > 0 {
			v := *s.Volumes[w.IntN(len(s.Volumes))]
			v.Copies = map[int]int{0: 1, 1: 3, 3: 5, 5: 0}[v.Copies]
			w.update(func(s *meta.State) { meta.Put(&s.Volumes, &v) })
		}
	}
}

// step lets everybody do something once, in a quarter of a minute.
func (w *country) step() {
	w.now = w.now.Add(15 * time.Second)
	up := func(id uuid.UUID) bool { return !w.down[id] }
	for _, n := range w.machine.State().Nodes {
		if s := w.machine.State(); up(n.ID) {
			r := &meta.Renew{Length: meta.MaxLease, Journal: n.ID, Applied: s.Index}
			if l := s.Lease(n.ID); l != nil {
				r.Revision = l.Revision
			}
			w.apply(&meta.Command{By: n.ID, Renew: r})
		}
	}
	for _, c := range w.machine.State().Configurations {
		if w.IntN(3) == 0 || !up(c.Owner) {
			continue
		}
		if d := duty(w.machine.State(), c, up); d != nil {
			d.By = c.Owner
			if out := w.apply(d); out.Err != nil && (d.Reconfigure != nil || w.machine.State().MayOwn(c, c.Wanted)) {
				w.fail("an owner was refused: %v", out.Err)
			}
		}
	}
	s, c := w.machine.State(), w.late
	if w.late = nil; c == nil {
		seen := func(id uuid.UUID) fitness { return w.duties.seen(w.now, s, id, time.Minute, w.balance.lost) }
		if c = w.duties.lead(w.now, s); c == nil {
			if c = w.balance.look(w.now, s, seen); c != nil {
				w.moved = w.now
				w.judge(s, c)
			}
		}
		if w.IntN(4) == 0 {
			w.late, c = c, nil
		}
	}
	if c != nil {
		w.apply(c)
	}
	for _, c := range w.machine.State().Configurations {
		if 2*len(c.InSync) <= len(c.Replicas) {
			w.fail("%+v", c)
		}
	}
}

// judge says what is wrong with new placements. It knows the rules, not the code.
func (w *country) judge(s *meta.State, command *meta.Command) {
	if command.Update == nil {
		return
	}
	served := 0
	for _, e := range command.Update.Volumes {
		was := s.Volume(e.Key).Placement
		if online := slices.DeleteFunc(slices.Clone(was), func(id uuid.UUID) bool { return s.Lease(id).Expired }); 2*len(online) > len(was) {
			served++
		}
	}
	if served > w.balance.moves {
		w.fail("%d served volumes are moved at once", served)
	}
	for _, e := range command.Update.Volumes {
		was, c, gone := s.Volume(e.Key).Placement, s.Configuration(e.Key), 0
		for _, id := range was {
			if !slices.Contains(e.Record.Placement, id) {
				gone++
			}
		}
		if len(e.Record.Placement) > len(was) && gone > 0 || len(e.Record.Placement) == len(was) && gone != 1 {
			w.fail("%v becomes %v in one step", numbers(was), numbers(e.Record.Placement))
		}
		// If only the departing owner can serve, replacing an offline node loses nothing.
		serves := func(id uuid.UUID) bool { return s.MayOwn(c, id) }
		if slices.ContainsFunc(was, serves) && !slices.ContainsFunc(e.Record.Placement, serves) {
			w.fail("%v becomes %v, and nobody who is to stay could serve: %+v", numbers(was), numbers(e.Record.Placement), c)
		}
	}
}

// settled says what is wrong with where volumes are, after a long time without a change.
func (w *country) settled() error {
	s := w.machine.State()
	var usable []*meta.Node
	zones := make(map[string]bool)
	for _, n := range s.Nodes {
		if n.State == meta.Up && !w.down[n.ID] {
			usable = append(usable, n)
			zones[n.Zone] = true
		}
	}
	owned := s.Owned()
	for i, c := range s.Configurations {
		v := s.Volumes[i]
		if len(usable) == 0 {
			continue
		}
		copies := min(s.WantedCopies(v), len(usable))
		in := make(map[string]bool)
		for _, id := range v.Placement {
			if !slices.ContainsFunc(usable, func(n *meta.Node) bool { return n.ID == id }) {
				return fmt.Errorf("volume %d is on node %s, which is to be left", i, numbers([]uuid.UUID{id}))
			}
			in[s.Node(id).Zone] = true
			if owned[c.Owner] > owned[id]+1 {
				return fmt.Errorf("volume %d is owned by one with %d, another has %d", i, owned[c.Owner], owned[id])
			}
		}
		switch {
		case len(v.Placement) != copies:
			return fmt.Errorf("volume %d is on %s, %d copies are wanted", i, numbers(v.Placement), copies)
		case !s.Settled(v, c):
			return fmt.Errorf("volume %d is to be on %s: %+v", i, numbers(v.Placement), c)
		case len(in) != min(copies, len(zones)):
			return fmt.Errorf("volume %d is in %d zones of %d", i, len(in), len(zones))
		}
	}
	if r := s.Redundancy(); r.Behind > 0 {
		return fmt.Errorf("%+v", r)
	}
	return nil
}

// TestVolumesFindTheirPlaces has nodes join, drain, fail and return at random. After that the volumes come to rest where they should be, and stay there.
func TestVolumesFindTheirPlaces(t *testing.T) {
	testtier.SlowUnderRace(t)
	first, last := testtier.Seeds(t, 10, 10, 500)
	lost, longest := 0, time.Duration(0)
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			w := &country{clockwork: clockwork{T: t, Rand: rand.New(rand.NewPCG(seed, 1)), machine: meta.NewMachine()},
				seed: seed, now: time.Unix(0, 0), down: make(map[uuid.UUID]bool), duties: make(steward), balance: balance{moves: 2, lost: 10 * time.Minute}}
			w.join()
			for range 300 {
				if w.IntN(10) == 0 {
					w.change()
				}
				w.step()
			}
			clear(w.down)
			for range 20 {
				w.step()
			}
			if seed%2 == 0 { // one is lost for good, with no volume's only replica
				for range 6 {
					w.join()
				}
				for range 80 {
					w.step()
				}
				s := w.machine.State()
				if i := slices.IndexFunc(s.Nodes, func(n *meta.Node) bool {
					return n.State == meta.Up && s.Loads()[n.ID].Replicas > 0 && !slices.ContainsFunc(s.Configurations, func(c *meta.Configuration) bool { return len(c.InSync) == 1 && c.Owner == n.ID })
				}); i >= 0 {
					w.down[s.Nodes[i].ID] = true
					lost++
				}
			}
			began := w.now
			for w.now.Sub(began) < w.balance.lost*2 || w.now.Sub(w.moved) < w.balance.lost {
				if w.now.Sub(began) > 24*time.Hour {
					w.fail("volumes are still moved: %v", w.settled())
				}
				w.step()
			}
			if err := w.settled(); err != nil {
				s := w.machine.State()
				for _, n := range s.Nodes {
					t.Logf("node %s in zone %s: %s, down: %v", numbers([]uuid.UUID{n.ID}), n.Zone, n.State, w.down[n.ID])
				}
				for i, c := range s.Configurations {
					t.Logf("volume %d: %d copies on %s, replicas on %s, owned by %s, in sync: %d", i, s.Volumes[i].Copies, numbers(s.Volumes[i].Placement), numbers(c.Replicas), numbers([]uuid.UUID{c.Owner}), len(c.InSync))
				}
				w.fail("%v", err)
			}
			longest = max(longest, w.moved.Sub(began))
			// Another leader sees nothing to do either.
			w.duties, w.balance.copying, w.balance.calm, w.moved = make(steward), nil, w.now, time.Time{}
			for range 100 {
				w.step()
			}
			if !w.moved.IsZero() {
				w.fail("a cluster at rest was stirred up")
			}
		})
	}
	t.Logf("volumes were moved for up to %v after the last fault; in %d of %d runs a node was lost for good", longest, lost, last-first+1)
	if lost < int(last/4) {
		t.Error("hardly any node was lost for good")
	}
}

func BenchmarkBalance(b *testing.B) {
	s := new(meta.State)
	for n := range 9 {
		meta.Put(&s.Nodes, &meta.Node{ID: nodeID(n), Zone: fmt.Sprint(n % 3), State: meta.Up})
		meta.Put(&s.Leases, &meta.Lease{Node: nodeID(n), Journal: nodeID(n)})
	}
	for n := range 4096 {
		v := &meta.Volume{ID: uuid.UUID{0: 'v', 14: byte(n >> 8), 15: byte(n)}}
		c := &meta.Configuration{Volume: v.ID, Owner: nodeID(n % 9)}
		for i := range 3 {
			id := nodeID((n + i) % 9)
			v.Placement, c.Replicas, c.InSync = append(v.Placement, id), append(c.Replicas, id), append(c.InSync, meta.Member{Node: id, Journal: id})
		}
		meta.Put(&s.Volumes, v)
		meta.Put(&s.Configurations, c)
	}
	leader, now := balance{moves: 4, lost: time.Minute}, time.Now()
	seen := func(uuid.UUID) fitness { return fitness{healthy: true, steady: true} }
	for b.Loop() {
		now = now.Add(time.Minute)
		if c := leader.look(now, s, seen); c != nil {
			b.Fatalf("%+v", c)
		}
	}
}
