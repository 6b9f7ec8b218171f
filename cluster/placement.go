package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// place is a node as somewhere to put replicas.
type place struct {
	*meta.Node
	fitness
	replicas int // that it has, or is to have
	bytes    int64
}

// places are all nodes that are not gone, in the order of their identities.
type places []*place

// layout is what placement decides from.
type layout struct {
	places
	rulings
	main    *zone
	planned map[uuid.UUID]uuid.UUID // see balance.planned
	calm    bool
}

// survey looks at where everything shall be, by a state and what is known of its nodes.
func survey(s *meta.State, seen func(uuid.UUID) fitness) *layout {
	var all places
	for _, n := range s.Nodes {
		if n.State != meta.Gone {
			all = append(all, &place{Node: n, fitness: seen(n.ID)})
		}
	}
	for _, v := range s.Volumes {
		all.count(v, 1)
	}
	return &layout{places: all, main: mainZone(s)}
}

// count adds a volume to its places; with -1 it takes it away.
func (p places) count(v *meta.Volume, times int) {
	if isScratch(v) {
		return
	}
	for _, x := range p {
		if slices.Contains(v.Placement, x.ID) {
			x.replicas += times
			x.bytes += int64(times) * v.SizeBytes
		}
	}
}

// takes reports whether a node can be given new replicas.
func (x *place) takes() bool { return x.State == meta.Up && x.steady }

// crowd counts the places in a zone, without x.
func (p places) crowd(zone string, x *place) (n int) {
	for _, other := range p {
		if other != x && other.Zone == zone {
			n++
		}
	}
	return n
}

// fit reports whether a node should be given more work.
func (x *place) fit() bool { return x.takes() && !x.slow && !x.InMaintenance() }

// serves reports whether a node should be given volumes to own. x may be nil.
func (x *place) serves() bool { return x != nil && x.fit() && !x.Witness && !x.faulty }

func (p places) find(node uuid.UUID) *place {
	if i := slices.IndexFunc(p, func(x *place) bool { return x.ID == node }); i >= 0 {
		return p[i]
	}
	return nil
}

func (p places) where(keep func(*place) bool) places {
	return slices.DeleteFunc(slices.Clone(p), func(x *place) bool { return !keep(x) })
}

func (p places) holding(v *meta.Volume) places {
	return p.where(func(x *place) bool { return slices.Contains(v.Placement, x.ID) })
}

// goal returns the node that an operator or the balancer wants to own a volume, if it can; else zero.
func (p *layout) goal(v *meta.Volume) uuid.UUID {
	for _, node := range [...]uuid.UUID{v.Preferred, p.planned[v.ID]} {
		if node != uuid.Nil && p.find(node).serves() {
			return node
		}
	}
	return uuid.Nil
}

// choose returns where a volume should be if there were nothing to copy. Draining nodes are left out.
func (p *layout) choose(s *meta.State, v *meta.Volume, c *meta.Configuration) places {
	free := p.where(func(x *place) bool {
		return x.State != meta.Draining && (x.takes() || slices.Contains(v.Placement, x.ID))
	})
	want := s.WantedCopies(v)
	chosen := make(places, 0, want)
	for len(chosen) < want {
		x := p.best(free, chosen, want, v, c)
		if x == nil {
			break
		}
		chosen = append(chosen, x)
	}
	return chosen
}

// best returns the free node that should join the chosen ones, or nil. The first is never a witness.
func (p *layout) best(free, chosen places, want int, v *meta.Volume, c *meta.Configuration) (best *place) {
	goal, witnesses := p.goal(v), 0
	for _, x := range chosen {
		witnesses += first(!x.Witness)
	}
	var least [11]int
	for _, x := range free {
		if slices.Contains(chosen, x) || x.Witness && len(chosen) == 0 {
			continue
		}
		here, crowd := slices.Contains(v.Placement, x.ID), chosen.crowd(x.Zone, nil)
		rank := [...]int{
			// Survival.
			first(!x.lost), first(!x.Witness || witnesses < want/2), crowd, first(p.main.favours(x.Zone, crowd)),
			// Service.
			first(!x.slow && (here || !x.InMaintenance())), first(!x.Witness), first(x.ID == goal),
			// Little copying, then even shares.
			first(x.ID == c.Owner), first(here), first(inSync(c, x.ID)), x.replicas,
		}
		if best == nil || cmp.Or(slices.Compare(rank[:], least[:]), cmp.Compare(x.bytes, best.bytes)) < 0 {
			best, least = x, rank
		}
	}
	return best
}

// rescue returns the next placement of a volume that cannot commit because most of its nodes are
// offline, else nil. It replaces one of them without waiting for it to be lost.
func (p *layout) rescue(v *meta.Volume, c *meta.Configuration) []uuid.UUID {
	here := p.holding(v)
	online := here.where(func(x *place) bool { return x.healthy })
	if 2*len(online) > len(here) {
		return nil
	}
	in := p.best(p.where((*place).takes), online, len(here), v, c)
	if in == nil {
		return nil
	}
	out := slices.MinFunc(here, func(a, b *place) int {
		return cmp.Or(first(!a.healthy)-first(!b.healthy), first(!a.InMaintenance())-first(!b.InMaintenance()), first(!inSync(c, a.ID))-first(!inSync(c, b.ID)))
	})
	return append(slices.DeleteFunc(slices.Clone(v.Placement), func(id uuid.UUID) bool { return id == out.ID }), in.ID)
}

func inSync(c *meta.Configuration, node uuid.UUID) bool {
	return slices.ContainsFunc(c.InSync, func(m meta.Member) bool { return m.Node == node })
}

// next returns the placement that should follow the one that a volume has, nil if that is as it should be, or if the change before it is not finished. Nodes are added as far as replicas are missing; beyond that
// one takes the place of another at a time. Nodes that are not in sync may be replaced at any time, others only when all is settled, and one that is in sync and can serve always stays.
func (p *layout) next(s *meta.State, v *meta.Volume, c *meta.Configuration) []uuid.UUID {
	var in, out []uuid.UUID // to come, to go
	chosen := p.choose(s, v, c)
	for _, x := range chosen {
		if !slices.Contains(v.Placement, x.ID) {
			in = append(in, x.ID)
		}
	}
	if missing := s.WantedCopies(v) - len(v.Placement); missing > 0 && len(in) > 0 {
		return slices.Concat(v.Placement, in[:min(missing, len(in))])
	}
	if next := p.rescue(v, c); next != nil {
		return next
	}
	settled := p.settled(v, c)
	for _, id := range v.Placement {
		if (settled || !inSync(c, id)) && !slices.ContainsFunc(chosen, func(x *place) bool { return x.ID == id }) {
			out = append(out, id)
		}
	}
	switch {
	case len(chosen) == 0: // all are draining
		return nil
	case len(out) == 0 && len(in) == 0 && s.Settled(v, c):
		if in, out = p.relieve(v, c); in == nil {
			return nil
		}
	case len(out) == 0:
		return nil
	case len(in) > 0:
		in, out = in[:1], out[:1]
	}
	next := slices.DeleteFunc(slices.Clone(v.Placement), func(id uuid.UUID) bool { return slices.Contains(out, id) })
	if slices.ContainsFunc(next, func(id uuid.UUID) bool { return s.MayOwn(c, id) && (id == c.Owner || !s.IsWitness(id)) }) {
		return append(next, in...)
	}
	if len(in) > 0 { // beside what is there, until it is in sync
		return slices.Concat(v.Placement, in)
	}
	return nil
}

// settled is meta.State.Settled, except that slow replicas may be out of sync. The owner takes them
// back when it needs them.
func (p places) settled(v *meta.Volume, c *meta.Configuration) bool {
	return len(c.Replicas) == len(v.Placement) && !slices.ContainsFunc(v.Placement, func(id uuid.UUID) bool {
		x := p.find(id)
		return !inSync(c, id) && !(x.slow && x.healthy && slices.Contains(c.Replicas, id))
	})
}

// relieve returns a node that has more replicas than another, which can take its place without
// weakening the volume. Small differences wait for a calm cluster. The owner stays.
func (p *layout) relieve(v *meta.Volume, c *meta.Configuration) (in, out []uuid.UUID) {
	here, gain := p.holding(v), 0
	for _, x := range here {
		if x.ID == c.Owner || x.ID == p.goal(v) || x.InMaintenance() {
			continue
		}
		margin := 3 + x.replicas/4
		if p.calm {
			margin = 1 + x.replicas/8
		}
		for _, y := range p.places {
			more := x.replicas - y.replicas
			if more <= max(gain, margin) || !y.fit() || y.Witness != x.Witness || slices.Contains(here, y) {
				continue
			}
			if y.Zone == x.Zone || p.main == nil && here.crowd(y.Zone, x) <= here.crowd(x.Zone, x) {
				gain, in, out = more, []uuid.UUID{y.ID}, []uuid.UUID{x.ID}
			}
		}
	}
	return in, out
}

// Place fills the placement of a new volume, the first node of which begins and owns it: this one if it can, otherwise the one that owns fewest, of those that answer. It is called in the function that Update is given, with
// the draft that the volume is then put into. An error that is meta.ErrRefused says that no node can begin a volume now.
func (m *Member) Place(s *meta.State, v *meta.Volume) error {
	silent, _ := m.Silent()
	absent := slices.Clone(silent)
	for {
		err := begin(s, v, m.node, m.Verdicts(), absent...)
		if err != nil || v.Placement[0] == m.node || m.answers(v.Placement[0]) {
			return err
		}
		absent = append(absent, v.Placement[0])
	}
}

// answers reports whether a peer is running now. Its lease does not prove that, and a volume that
// begins on a dead node has no replica that could take over.
func (m *Member) answers(node uuid.UUID) bool {
	ctx, cancel := context.WithTimeout(m.life, max(m.SilenceTimeout(node), m.opt.slowNodeTimeout()))
	defer cancel()
	err := m.post(ctx, node, "/ping", nil, new(struct{}))
	return err == nil || errors.As(err, new(statusError)) // an older release refuses the call
}

// begin places a new volume. Absent nodes count as offline, although they have a lease.
func begin(s *meta.State, v *meta.Volume, self uuid.UUID, verdicts map[uuid.UUID]Verdict, absent ...uuid.UUID) error {
	all := survey(s, func(node uuid.UUID) fitness {
		l := s.Lease(node)
		held := l != nil && !l.Expired && !slices.Contains(absent, node)
		return fitness{healthy: held, steady: held, slow: verdicts[node].Cause != ""}
	})
	owned := s.Owned()
	for _, x := range s.Volumes {
		if x.Revision == 0 && s.Configuration(x.ID) == nil { // as new as this one
			owned[x.Placement[0]]++
		}
	}
	var owner *place
	for _, x := range all.places {
		// A restored volume has to begin on the node that loaded it. If that cannot serve, it hands over.
		loaded, cannotServe := x.ID == self && v.FirstEpoch > 1, x.Witness || verdicts[x.ID].refusesWrites()
		if !x.takes() || cannotServe && !loaded {
			continue
		}
		if owner == nil || cmp.Or(first(x.ID == self)-first(owner.ID == self), first(x.fit())-first(owner.fit()), owned[x.ID]-owned[owner.ID]) < 0 {
			owner = x
		}
	}
	if owner == nil {
		return fmt.Errorf(`%w: no node can take a new volume, because each is offline or draining, or its journal has failed: see "isergate cluster list"`, meta.ErrRefused)
	}
	v.Placement, owner.slow = []uuid.UUID{owner.ID}, false // it has to be among the chosen
	for _, x := range all.choose(s, v, &meta.Configuration{Owner: owner.ID}) {
		if x != owner {
			v.Placement = append(v.Placement, x.ID)
		}
	}
	return nil
}
