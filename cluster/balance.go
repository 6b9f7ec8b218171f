package cluster

import (
	"cmp"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
)

// balance spreads volumes over the nodes. It is a leader's: what an earlier leader saw does not count.
type balance struct {
	moves int           // volumes that get new replicas at a time
	lost  time.Duration // Options.LostAfter
	usage

	planned  map[uuid.UUID]uuid.UUID // the next owner of each volume that waits for a replica or a warm cache
	waiting  bool                    // a handover waits for a report
	examined time.Time

	copying map[uuid.UUID]time.Time // volumes with a replica that is being made, since when
	changes uint64                  // tells whether a configuration has changed
	calm    time.Time               // since when nothing has
	still   bool                    // all volumes were in place at the last look

	idle    *meta.State // for which there was nothing to do, ...
	fitness []fitness   // ... with nodes like these, ...
	wasCalm bool        // ... and in a cluster that was calm or not
}

// look takes in a state, and returns what is to be done about it; nil if nothing is.
// It examines the volumes only if something has changed since it last found nothing to do.
func (b *balance) look(now time.Time, s *meta.State, seen func(uuid.UUID) fitness) *meta.Command {
	nodes := make([]fitness, len(s.Nodes))
	for i, n := range s.Nodes {
		nodes[i] = seen(n.ID)
	}
	if !b.still {
		b.calm = now
	}
	b.observe(now, s, b.lost/5)
	rebalance := len(b.demand) > 0 && now.Sub(b.examined) >= b.lost/10
	due := b.waiting || rebalance || len(b.verdicts) > 0
	if !due && b.idle != nil && samePlaces(s, b.idle) && slices.Equal(nodes, b.fitness) && b.isCalm(now) == b.wasCalm && len(b.copying) == 0 {
		return nil
	}
	b.examined = now
	c := b.examine(now, s, seen)
	if b.idle, b.fitness, b.wasCalm = s, nodes, b.isCalm(now); c != nil {
		b.idle = nil
	}
	return c
}

func (b *balance) isCalm(now time.Time) bool { return now.Sub(b.calm) >= b.lost/10 }

func (b *balance) examine(now time.Time, s *meta.State, seen func(uuid.UUID) fitness) *meta.Command {
	changes, still := uint64(len(s.Configurations)), true
	for i, c := range s.Configurations {
		changes += c.Version
		still = still && c.Wanted == uuid.Nil && (c.Recovered || s.Settled(s.Volumes[i], c))
	}
	if b.still = still; !still || changes != b.changes {
		b.changes, b.calm = changes, now
	}
	if changed := b.replicas(now, s, seen); changed != nil {
		next := s.Draft()
		for _, v := range changed {
			meta.Put(&next.Volumes, v)
		}
		if u, err := s.Diff(next); err == nil && u != nil {
			return &meta.Command{Update: u}
		}
	}
	if moves := b.owners(s, seen, b.isCalm(now)); moves != nil {
		return &meta.Command{HandOver: &meta.HandOver{Moves: moves}}
	}
	return nil
}

// replicas returns volumes with the placement that they should have now: those first that are on the fewest nodes. At most so many are copied at a time; one that takes too long gives its
// turn to another. Urgent volumes do not wait.
func (b *balance) replicas(now time.Time, s *meta.State, seen func(uuid.UUID) fitness) (changed []*meta.Volume) {
	type need struct {
		v     *meta.Volume
		c     *meta.Configuration
		alive int // replicas that can serve and are to stay
	}
	var needs []need
	all, copying, busy := survey(s, seen), make(map[uuid.UUID]time.Time), 0
	all.planned, all.calm = b.planned, b.isCalm(now)
	for i, v := range s.Volumes {
		c := s.Configurations[i]
		// Nobody but a person knows who has the newest data after a majority was lost, and without an owner nothing is copied.
		if !movable(s, v, c) {
			continue
		}
		if all.copying(v, c) {
			since, ok := b.copying[v.ID]
			if !ok {
				since = now
			}
			copying[v.ID] = since
			if now.Sub(since) < b.lost {
				busy++
			}
		}
		if all.next(s, v, c) == nil {
			continue
		}
		n := need{v, c, 0}
		for _, m := range c.InSync {
			if s.MayOwn(c, m.Node) && s.Leaving(v, m.Node) == 0 {
				n.alive++
			}
		}
		needs = append(needs, n)
	}
	b.copying = copying
	slices.SortStableFunc(needs, func(a, b need) int { return cmp.Compare(a.alive, b.alive) })
	for _, n := range needs {
		if busy >= b.moves && (len(changed) >= maxHandOver || !all.urgent(s, n.v, n.c)) {
			continue
		}
		next := all.next(s, n.v, n.c) // where there is little has changed
		if next == nil {
			continue
		}
		v := *n.v
		v.Placement = next
		all.count(n.v, -1)
		all.count(&v, 1)
		changed = append(changed, &v)
		busy++
	}
	return changed
}

// urgent reports whether a volume's writes wait for its next placement.
func (p *layout) urgent(s *meta.State, v *meta.Volume, c *meta.Configuration) bool {
	needsPeers := v.Policy.Flush >= cache.Quorum && len(v.Placement) < s.QuorumCopies(v)
	return needsPeers || p.rescue(v, c) != nil
}

// copying reports whether a volume has a replica that is being made, or brought up to date.
func (p places) copying(v *meta.Volume, c *meta.Configuration) bool {
	return slices.ContainsFunc(p, func(x *place) bool {
		return x.healthy && !x.slow && slices.Contains(v.Placement, x.ID) && !inSync(c, x.ID)
	})
}
