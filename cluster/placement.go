package cluster

import (
	"cmp"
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

// survey looks at where everything shall be, by a state and what is known of its nodes.
func survey(s *meta.State, seen func(uuid.UUID) fitness) (all places) {
	for _, n := range s.Nodes {
		if n.State != meta.Gone {
			all = append(all, &place{Node: n, fitness: seen(n.ID)})
		}
	}
	for _, v := range s.Volumes {
		all.count(v, 1)
	}
	return all
}

// count adds a volume to its places; with -1 it takes it away.
func (p places) count(v *meta.Volume, times int) {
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

// choose returns where a volume should be if there were nothing to copy: in as many zones as possible, rather where it is already, rather where there is little. Nodes that are lost serve if there is
// nobody else, draining ones never.
func (p places) choose(s *meta.State, v *meta.Volume, c *meta.Configuration) places {
	type candidate struct {
		*place
		strange int // the less, the more it has to do with the volume
	}
	free := make([]candidate, 0, len(p))
	for _, x := range p {
		here := slices.Contains(v.Placement, x.ID)
		if x.State == meta.Draining || !here && !x.takes() {
			continue
		}
		strange := 2 * first(here)
		if x.ID == c.Owner {
			strange = -1
		} else if !inSync(c, x.ID) {
			strange++
		}
		free = append(free, candidate{x, strange})
	}
	want := s.WantedCopies(v)
	chosen := make(places, 0, want)
	for len(chosen) < want && len(free) > 0 {
		best, crowd := 0, chosen.crowd(free[0].Zone, nil)
		for i := 1; i < len(free); i++ {
			a, b := free[i], free[best]
			n := chosen.crowd(a.Zone, nil)
			order := cmp.Compare(first(!a.lost), first(!b.lost))
			if order == 0 {
				order = cmp.Compare(n, crowd)
			}
			if order == 0 {
				order = cmp.Or(cmp.Compare(a.strange, b.strange), cmp.Compare(a.replicas, b.replicas), cmp.Compare(a.bytes, b.bytes))
			}
			if order < 0 {
				best, crowd = i, n
			}
		}
		chosen = append(chosen, free[best].place)
		free = slices.Delete(free, best, best+1)
	}
	return chosen
}

func inSync(c *meta.Configuration, node uuid.UUID) bool {
	return slices.ContainsFunc(c.InSync, func(m meta.Member) bool { return m.Node == node })
}

// next returns the placement that should follow the one that a volume has, nil if that is as it should be, or if the change before it is not finished. Nodes are added as far as replicas are missing; beyond that
// one takes the place of another at a time. Nodes that are not in sync may be replaced at any time, others only when all is settled, and one that is in sync and can serve always stays.
func (p places) next(s *meta.State, v *meta.Volume, c *meta.Configuration) []uuid.UUID {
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
	settled := s.Settled(v, c)
	for _, id := range v.Placement {
		if (settled || !inSync(c, id)) && !slices.ContainsFunc(chosen, func(x *place) bool { return x.ID == id }) {
			out = append(out, id)
		}
	}
	switch {
	case len(chosen) == 0: // all are draining
		return nil
	case len(out) == 0 && len(in) == 0 && settled:
		if in, out = p.relieve(v, c); in == nil {
			return nil
		}
	case len(out) == 0:
		return nil
	case len(in) > 0:
		in, out = in[:1], out[:1]
	}
	next := slices.DeleteFunc(slices.Clone(v.Placement), func(id uuid.UUID) bool { return slices.Contains(out, id) })
	if slices.ContainsFunc(next, func(id uuid.UUID) bool { return s.MayOwn(c, id) }) {
		return append(next, in...)
	}
	if len(in) > 0 { // beside what is there, until it is in sync
		return slices.Concat(v.Placement, in)
	}
	return nil
}

// relieve returns a node that has much more than another one, which can take its place without more replicas in one zone. The owner stays.
func (p places) relieve(v *meta.Volume, c *meta.Configuration) (in, out []uuid.UUID) {
	var here places
	for _, x := range p {
		if slices.Contains(v.Placement, x.ID) {
			here = append(here, x)
		}
	}
	gain := 0
	for _, x := range here {
		if x.ID == c.Owner {
			continue
		}
		for _, y := range p {
			more := x.replicas - y.replicas
			if more > gain && more > 3+x.replicas/4 && y.takes() && !slices.Contains(here, y) && here.crowd(y.Zone, x) <= here.crowd(x.Zone, x) {
				gain, in, out = more, []uuid.UUID{y.ID}, []uuid.UUID{x.ID}
			}
		}
	}
	return in, out
}

// Place fills the placement of a new volume, the first node of which begins and owns it: this one if it can, otherwise the one that owns fewest. It is called in the function that Update is given, with
// the draft that the volume is then put into. An error that is meta.ErrRefused says that no node can begin a volume now.
func (m *Member) Place(s *meta.State, v *meta.Volume) error { return begin(s, v, m.node) }

func begin(s *meta.State, v *meta.Volume, self uuid.UUID) error {
	all := survey(s, func(node uuid.UUID) fitness {
		l := s.Lease(node)
		held := l != nil && !l.Expired
		return fitness{healthy: held, steady: held}
	})
	owned := s.Owned()
	for _, x := range s.Volumes {
		if x.Revision == 0 && s.Configuration(x.ID) == nil { // as new as this one
			owned[x.Placement[0]]++
		}
	}
	var owner *place
	for _, x := range all {
		if x.takes() && (owner == nil || x.ID == self || owner.ID != self && owned[x.ID] < owned[owner.ID]) {
			owner = x
		}
	}
	if owner == nil {
		return fmt.Errorf("%w: no online node holds a lease: cannot create volume %s", meta.ErrRefused, v.Name)
	}
	v.Placement = []uuid.UUID{owner.ID}
	for _, x := range all.choose(s, v, &meta.Configuration{Owner: owner.ID}) {
		if x != owner {
			v.Placement = append(v.Placement, x.ID)
		}
	}
	return nil
}
