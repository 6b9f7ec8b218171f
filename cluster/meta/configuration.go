package meta

import (
	"bytes"
	"crypto/sha256"
	"slices"

	"github.com/google/uuid"
)

// Configuration says who serves a volume, and who has all of it.
type Configuration struct {
	Volume   uuid.UUID   `json:"volume"`
	Version  uint64      `json:"version"`  // grows by one with each change, from 1
	Epoch    uint64      `json:"epoch"`    // of the owner
	Owner    uuid.UUID   `json:"owner"`    // serves the volume; in sync
	InSync   []Member    `json:"in_sync"`  // hold everything that is committed: never less than a majority of Replicas
	Replicas []uuid.UUID `json:"replicas"` // the replica set
	// Recovered: a majority of the cluster's voters was lost, and with it perhaps a change of this configuration, and writes. The owner raises
	// the generation when it begins its epoch, and then takes the mark away (Reconfigure.Compared).
	Recovered bool `json:"recovered"`
	// Wanted is the node to which the owner is to hand the volume over: another one that is in sync; zero if there is none. It is a wish, not a part of what the version counts.
	Wanted uuid.UUID `json:"wanted"`
	// Whole: the owner before gave the volume away, with all that it had acknowledged at any level.
	Whole bool `json:"whole,omitempty"`
}

func (c *Configuration) key() uuid.UUID           { return c.Volume }
func (c *Configuration) compare(id uuid.UUID) int { return bytes.Compare(c.Volume[:], id[:]) }

// Member is a node of an in-sync set. The first one of a new volume is admitted with its journal's incarnation as that of the volume.
type Member struct {
	Node        uuid.UUID `json:"node"`
	Incarnation uuid.UUID `json:"incarnation"` // of what the node holds of the volume, as the owner admitted it
	Journal     uuid.UUID `json:"journal"`     // incarnation of the node's journal at that time; set by the state machine
}

// member returns the place of a node in the in-sync set, or -1.
func (c *Configuration) member(node uuid.UUID) int {
	return slices.IndexFunc(c.InSync, func(m Member) bool { return m.Node == node })
}

func majority(n int) int { return n/2 + 1 }

// Reconfigure is a change of a volume's in-sync set by its owner. The replica set follows: nodes that come in sync join it, and nodes
// that are neither in sync nor in the placement leave it, once it has all of the placement. A change to what is there moves the version on.
type Reconfigure struct {
	Volume   uuid.UUID `json:"volume"`
	Version  uint64    `json:"version"` // that it changes
	InSync   []Member  `json:"in_sync"`
	Compared bool      `json:"compared,omitempty"` // takes the mark Recovered away
}

func (s *State) reconfigure(by uuid.UUID, r *Reconfigure) error {
	c, err := s.current(r.Volume, r.Version)
	switch {
	case err != nil:
		return err
	case c.Owner != by:
		return refused("volume %s is owned by %s", r.Volume, c.Owner)
	}
	v, next := s.Volume(r.Volume), *c
	next.Version++
	next.Recovered = c.Recovered && !r.Compared
	next.InSync = slices.Clone(r.InSync)
	next.Replicas = slices.Clone(c.Replicas)
	for i := range next.InSync {
		m := &next.InSync[i]
		if was := c.member(m.Node); was >= 0 && c.InSync[was].Incarnation == m.Incarnation {
			m.Journal = c.InSync[was].Journal
			continue
		}
		l := s.Lease(m.Node)
		switch {
		case m.Node == c.Owner:
			return refused("the owner %s is in sync with another incarnation", m.Node)
		case m.Incarnation == uuid.Nil || l == nil || l.Expired:
			return refused("node %s has no incarnation or no lease", m.Node)
		case !slices.Contains(next.Replicas, m.Node) && !slices.Contains(v.Placement, m.Node):
			return refused("node %s is not assigned volume %s", m.Node, r.Volume)
		}
		m.Journal = l.Journal
		if !slices.Contains(next.Replicas, m.Node) {
			next.Replicas = append(next.Replicas, m.Node)
		}
	}
	if !slices.ContainsFunc(v.Placement, func(n uuid.UUID) bool { return !slices.Contains(next.Replicas, n) }) {
		next.Replicas = slices.DeleteFunc(next.Replicas, func(n uuid.UUID) bool { return !slices.Contains(v.Placement, n) && next.member(n) < 0 })
	}
	if next.member(next.Wanted) < 0 {
		next.Wanted = uuid.Nil
	}
	if err := next.check(); err != nil {
		return err
	}
	Put(&s.Configurations, &next)
	return nil
}

// current returns the configuration of a volume, if it is the one that a change was made for.
func (s *State) current(volume uuid.UUID, version uint64) (*Configuration, error) {
	c := s.Configuration(volume)
	if c == nil {
		return nil, refused("volume %s does not exist", volume)
	}
	if c.Version != version {
		return nil, conflict("volume %s has configuration %d, not %d", volume, c.Version, version)
	}
	return c, nil
}

// check says what is wrong with a configuration by itself.
func (c *Configuration) check() error {
	for i, m := range c.InSync {
		if c.member(m.Node) != i || !slices.Contains(c.Replicas, m.Node) {
			return refused("node %s is in sync twice, or no replica", m.Node)
		}
	}
	if c.member(c.Owner) < 0 {
		return refused("the owner %s is not in sync", c.Owner)
	}
	if c.Wanted != uuid.Nil && (c.Wanted == c.Owner || c.member(c.Wanted) < 0) {
		return refused("node %s cannot become the owner: it already is, or is not in sync", c.Wanted)
	}
	if len(c.InSync) < majority(len(c.Replicas)) {
		return refused("%d of %d replicas in sync are not a majority", len(c.InSync), len(c.Replicas))
	}
	return nil
}

// TakeOver makes nodes the owners of volumes, all or none, each in a new epoch.
type TakeOver struct {
	Moves []Move `json:"moves"`
	// Released: the node that sends this does not serve the volumes, though it may own them and hold a lease.
	Released bool `json:"released,omitempty"`
}

// Move makes a node the owner of a volume.
type Move struct {
	Volume  uuid.UUID `json:"volume"`
	Version uint64    `json:"version"` // of the configuration that it changes
	Owner   uuid.UUID `json:"owner"`
	// Whole: the owner gives the volume away, and all that it has acknowledged is on the nodes in sync.
	Whole bool `json:"whole,omitempty"`
}

func (s *State) takeOver(by uuid.UUID, t *TakeOver) error {
	for _, m := range t.Moves {
		c, err := s.current(m.Volume, m.Version)
		switch {
		case err != nil:
			return err
		case !(t.Released && by == c.Owner) && !s.Ownerless(c):
			return refused("volume %s is served by %s, whose lease has not expired", m.Volume, c.Owner)
		case !s.MayOwn(c, m.Owner):
			return refused("node %s cannot serve volume %s: it is not in sync, has another journal, or no lease", m.Owner, m.Volume)
		}
		next := *c
		next.Version++
		next.Epoch++
		next.Owner, next.Wanted, next.Whole = m.Owner, uuid.Nil, m.Whole && t.Released && by == c.Owner
		Put(&s.Configurations, &next)
	}
	return nil
}

// HandOver asks the owners of volumes to hand them over to other nodes, all or none, by Configuration.Wanted. Who is named for a volume that it owns keeps it: that takes the wish back. Nothing
// happens before the owner does it; its next epoch, or anybody's, ends the wish.
type HandOver struct {
	Moves []Move `json:"moves"`
}

func (s *State) handOver(h *HandOver) error {
	for _, m := range h.Moves {
		c, err := s.current(m.Volume, m.Version)
		switch {
		case err != nil:
			return err
		case m.Owner != c.Owner && !s.MayOwn(c, m.Owner):
			return refused("node %s cannot serve volume %s: it is not in sync, has another journal, or no lease", m.Owner, m.Volume)
		}
		next := *c
		if next.Wanted = m.Owner; m.Owner == c.Owner {
			next.Wanted = uuid.Nil
		}
		Put(&s.Configurations, &next)
	}
	return nil
}

// Ownerless reports whether nobody serves the volume, or will before its configuration changes: the owner's lease has expired, or the journal from which it served
// is gone, and the process with it.
func (s *State) Ownerless(c *Configuration) bool {
	l, i := s.Lease(c.Owner), c.member(c.Owner)
	return l == nil || i < 0 || l.Expired || l.Journal != c.InSync[i].Journal
}

// MayOwn reports whether a node can take a volume over: it is in sync, with the journal that was admitted, and holds a lease. The node
// itself compares the incarnation of the volume again before it starts.
func (s *State) MayOwn(c *Configuration, node uuid.UUID) bool {
	l, n, i := s.Lease(node), s.Node(node), c.member(node)
	return i >= 0 && l != nil && !l.Expired && l.Journal == c.InSync[i].Journal && n != nil && (n.State == Up || n.State == Draining)
}

// Successor returns the node that should take a volume over from its owner, or zero: one that may own it, rather one that is to keep its replica, rather one that owns few.
// It is a witness only if no other node is in sync, and one is online for the witness to bring up to date.
func (s *State) Successor(c *Configuration, owned map[uuid.UUID]int) uuid.UUID {
	if best := s.successor(c, owned, false); best != uuid.Nil {
		return best
	}
	if slices.ContainsFunc(s.Leases, func(l *Lease) bool { return !l.Expired && !s.IsWitness(l.Node) && !s.MayOwn(c, l.Node) }) {
		return s.successor(c, owned, true)
	}
	return uuid.Nil
}

// IsWitness reports whether a node is a witness.
func (s *State) IsWitness(node uuid.UUID) bool {
	n := s.Node(node)
	return n != nil && n.Witness
}

// IsLastServer reports whether a node serves hosts, and no other node in the state Up does.
func (s *State) IsLastServer(node uuid.UUID) bool {
	n := s.Node(node)
	return n != nil && n.State != Gone && !n.Witness &&
		!slices.ContainsFunc(s.Nodes, func(x *Node) bool { return x.ID != node && x.State == Up && !x.Witness })
}

func (s *State) successor(c *Configuration, owned map[uuid.UUID]int, witness bool) uuid.UUID {
	var best uuid.UUID
	v := s.Volume(c.Volume)
	rank := func(id uuid.UUID) (leaving, volumes int) { return s.Leaving(v, id), owned[id] }
	for _, m := range c.InSync {
		if m.Node == c.Owner || !s.MayOwn(c, m.Node) || s.IsWitness(m.Node) != witness {
			continue
		}
		if best != uuid.Nil {
			l, n := rank(m.Node)
			if bl, bn := rank(best); l > bl || l == bl && n >= bn {
				continue
			}
		}
		best = m.Node
	}
	return best
}

// DefaultSuccessor returns the replica that keeps a warm cache unless the leader names another, or
// zero. Rendezvous hashing spreads the choice, and keeps it stable while other volumes move.
func (s *State) DefaultSuccessor(c *Configuration) uuid.UUID {
	ranks := make(map[uuid.UUID]int, len(c.InSync))
	for _, m := range c.InSync {
		sum := sha256.Sum256(slices.Concat(c.Volume[:], m.Node[:]))
		ranks[m.Node] = int(sum[0])<<16 | int(sum[1])<<8 | int(sum[2])
	}
	return s.successor(c, ranks, false)
}

// Leaving ranks how urgently a node must give up a volume: 2 if it is not in the volume's
// placement, 1 if it is draining or in maintenance, and otherwise 0.
func (s *State) Leaving(v *Volume, node uuid.UUID) int {
	switch {
	case !slices.Contains(v.Placement, node):
		return 2
	case s.Node(node).State == Draining, s.Node(node).InMaintenance():
		return 1
	}
	return 0
}

// Owned counts the volumes of each owner.
func (s *State) Owned() map[uuid.UUID]int {
	owned := make(map[uuid.UUID]int)
	for _, c := range s.Configurations {
		owned[c.Owner]++
	}
	return owned
}
