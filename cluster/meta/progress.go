package meta

import (
	"slices"

	"github.com/google/uuid"
)

// DefaultCopies is how many replicas a volume gets that does not say it, if there are as many nodes.
const DefaultCopies = 3

// WantedCopies returns how many replicas a volume shall have.
func (s *State) WantedCopies(v *Volume) int {
	if v.Copies != 0 {
		return v.Copies
	}
	up := 0
	for _, n := range s.Nodes {
		if n.State == Up {
			up++
		}
	}
	return min(max(up, 1), DefaultCopies)
}

// QuorumCopies returns how many in-sync replicas level quorum needs: a majority of the volume's full
// placement. Volume.Placement itself can lack nodes that are offline, and have some that are leaving.
func (s *State) QuorumCopies(v *Volume) int { return majority(s.WantedCopies(v)) }

// Settled reports whether a volume is where it shall be: on the nodes of its placement and on no others, all in sync.
func (s *State) Settled(v *Volume, c *Configuration) bool {
	return len(c.Replicas) == len(v.Placement) && len(c.InSync) == len(v.Placement) && c.has(v.Placement)
}

// has reports whether all of these nodes are in sync.
func (c *Configuration) has(nodes []uuid.UUID) bool {
	return !slices.ContainsFunc(nodes, func(n uuid.UUID) bool { return c.member(n) < 0 })
}

// Load is what a node has of the volumes.
type Load struct {
	Owned    int // volumes that it serves
	Replicas int // volumes of which it has a replica, or is to have one. At zero the node can be removed
	Needed   int // of them, those that are not complete without it: not all the other nodes of the placement are in sync, or there are none
}

// Loads returns the load of each node that has any.
func (s *State) Loads() map[uuid.UUID]Load {
	loads := make(map[uuid.UUID]Load)
	for i, c := range s.Configurations {
		placement := s.Volumes[i].Placement
		for _, id := range union(placement, c.Replicas) {
			l := loads[id]
			l.Replicas++
			others := slices.DeleteFunc(slices.Clone(placement), func(n uuid.UUID) bool { return n == id })
			if len(others) == 0 || !c.has(others) {
				l.Needed++
			}
			if c.Owner == id {
				l.Owned++
			}
			loads[id] = l
		}
	}
	return loads
}

// union returns the nodes of a, and those of b that are not in a.
func union(a, b []uuid.UUID) []uuid.UUID {
	all := slices.Clone(a)
	for _, id := range b {
		if !slices.Contains(a, id) {
			all = append(all, id)
		}
	}
	return all
}

// Redundancy counts the volumes of a cluster that are not as they should be.
type Redundancy struct {
	Volumes int
	Lacking int // have fewer replicas than they shall have
	Behind  int // are not in sync on all the nodes where they are, or are to be
}

// Redundancy returns how complete the volumes are now.
func (s *State) Redundancy() Redundancy {
	r := Redundancy{Volumes: len(s.Volumes)}
	for i, c := range s.Configurations {
		v := s.Volumes[i]
		if len(c.Replicas) < s.WantedCopies(v) {
			r.Lacking++
		}
		if !c.has(union(v.Placement, c.Replicas)) {
			r.Behind++
		}
	}
	return r
}
