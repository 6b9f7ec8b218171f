package cluster

import (
	"cmp"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

const (
	// maxHandOver is how many volumes one command asks for. The next one follows.
	maxHandOver = 64
	// planMargin is the margin of shares.gain for a new move. A planned one needs none.
	planMargin = 0.2
)

// reluctance is 0 for a node that should own a volume, and grows with the need to hand it over.
func (p *layout) reluctance(s *meta.State, v *meta.Volume, node uuid.UUID) int {
	if p.find(node).Witness {
		return reluctanceWitness
	}
	return reluctanceLeaving*s.Leaving(v, node) + p.handicap(v.ID, node)
}

func movable(s *meta.State, v *meta.Volume, c *meta.Configuration) bool {
	return !c.Recovered && v.Deleting == nil && !s.Ownerless(c)
}

// owners returns the handovers that are due. An owner that has to go hands over at once. Other
// moves begin in a calm cluster, and wait until the next owner's cache is warm and the buckets work.
func (b *balance) owners(s *meta.State, seen func(uuid.UUID) fitness, calm bool) (moves []meta.Move) {
	p := survey(s, seen)
	p.rulings = b.rulings
	h := b.shares(s, p.where((*place).serves))
	b.plan(s, p, h, calm)
	p.planned, b.waiting = b.planned, len(b.planned) > 0
	for i, c := range s.Configurations {
		v := s.Volumes[i]
		if len(moves) == maxHandOver {
			break
		}
		if !movable(s, v, c) {
			continue
		}
		urge := p.reluctance(s, v, c.Owner)
		suits := func(id uuid.UUID) bool { return s.MayOwn(c, id) && p.reluctance(s, v, id) < max(urge, 1) }
		next := p.goal(v)
		switch {
		case suits(c.Wanted):
			continue
		case next != c.Owner && suits(next) && (urge > 0 || calm || next != v.Preferred):
			if optional := urge == 0 && c.Wanted == uuid.Nil; optional && (b.outage || !b.warm(s, c, next)) {
				b.waiting = true
				continue
			}
		case c.Wanted == uuid.Nil && (urge == 0 || slices.Contains(v.Placement, next) && p.find(c.Owner).serves()):
			continue // an owner whose replica the goal replaces serves until that is in sync
		default:
			if next = b.heir(s, c, h.owned); urge == 0 || !suits(next) {
				next = c.Owner // withdraws a request that cannot be met
			}
			if next == c.Owner && c.Wanted == uuid.Nil {
				continue
			}
		}
		h.move(v.ID, cmp.Or(b.planned[v.ID], c.Wanted, c.Owner), next)
		moves = append(moves, meta.Move{Volume: c.Volume, Version: c.Version, Owner: next})
	}
	return moves
}

// plan keeps the planned moves that still pay, and in a calm cluster adds more. It counts them in h.
func (b *balance) plan(s *meta.State, p *layout, h *shares, calm bool) {
	was := b.planned
	b.planned = map[uuid.UUID]uuid.UUID{}
	pass := func(limit int, margin float64, allowed func(*meta.Volume, *meta.Configuration, *place) bool) {
		for i, c := range s.Configurations {
			v := s.Volumes[i]
			if len(b.planned) >= limit {
				return
			}
			if cmp.Or(b.planned[v.ID], c.Wanted, p.goal(v)) != uuid.Nil || !movable(s, v, c) || p.reluctance(s, v, c.Owner) > 0 || v.Preferred == c.Owner {
				continue
			}
			most := 0.0
			for _, x := range p.places {
				if x.ID == c.Owner || !x.serves() || !allowed(v, c, x) {
					continue
				}
				if gain := h.gain(v.ID, c.Owner, x.ID, margin); gain > most {
					b.planned[v.ID], most = x.ID, gain
				}
			}
			if most > 0 {
				h.move(v.ID, c.Owner, b.planned[v.ID])
			}
		}
	}
	pass(len(was), 0, func(v *meta.Volume, _ *meta.Configuration, x *place) bool { return was[v.ID] == x.ID })
	if !calm {
		return
	}
	pass(maxHandOver, planMargin, func(v *meta.Volume, c *meta.Configuration, x *place) bool {
		return slices.Contains(v.Placement, x.ID) && s.MayOwn(c, x.ID)
	})
	// These need a new replica, which must not displace the owner's while its cache warms.
	pass(b.moves, planMargin, func(v *meta.Volume, c *meta.Configuration, x *place) bool {
		if len(v.Placement) == 1 || !s.Settled(v, c) || h.gain(v.ID, c.Owner, x.ID, planMargin) <= 0 {
			return false
		}
		moved := *v
		moved.Preferred = x.ID
		chosen := p.choose(s, &moved, c)
		return !slices.ContainsFunc(p.holding(v), func(y *place) bool {
			return (y.ID == c.Owner || y.InMaintenance()) && chosen.find(y.ID) == nil
		})
	})
}

// successors names the replica to warm for each volume with a working set: its next owner if a move
// is planned, else one that is already warm, else the default.
func (b *balance) successors(s *meta.State) map[uuid.UUID]uuid.UUID {
	all := map[uuid.UUID]uuid.UUID{}
	for i, c := range s.Configurations {
		if b.of(c, c.Owner).HotBytes < leastHot {
			continue
		}
		next := cmp.Or(c.Wanted, b.planned[c.Volume], s.Volumes[i].Preferred)
		if next == c.Owner || !s.MayOwn(c, next) || s.Leaving(s.Volumes[i], next) > 0 {
			next = b.heir(s, c, map[uuid.UUID]int{s.DefaultSuccessor(c): -1})
		}
		if next != uuid.Nil && !s.IsWitness(next) {
			all[c.Volume] = next
		}
	}
	return all
}
