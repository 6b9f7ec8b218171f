package cluster

import (
	"cmp"
	"slices"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cluster/meta"
)

// maxVoters is how many servers vote at most: five bear the loss of two, and more make each change slower.
const maxVoters = 5

// change is one step of Raft's membership.
type change uint8

const (
	none    change = iota
	add            // a server that follows without a vote
	promote        // gets a vote
	demote         // loses it
	remove
	yield // the leader has to be another one first: the one that is named
)

var changeNames = [...]string{none: "none", add: "add", promote: "promote", demote: "demote", remove: "remove", yield: "yield"}

// String names the step.
func (c change) String() string { return changeNames[c] }

// fitness is what the leader has seen of a node.
type fitness struct {
	healthy bool // renews its lease
	steady  bool // has done so for long, and has all of the log
	lost    bool // has not had a lease for so long that it is not waited for any more
	slow    bool // its disk or link is far slower than its peers'
	faulty  bool // it has a Verdict
}

// first sorts what is true before what is not.
func first(b bool) int {
	if b {
		return 0
	}
	return 1
}

// membership returns the next step from the servers that there are to those that there should be: all nodes that have a log, and of them an odd number with a vote, since an
// even number bears no more losses than one less. Self is the leader's node. Where the choice is free what is there stays.
func membership(servers []raft.Server, s *meta.State, self uuid.UUID, seen func(node uuid.UUID) fitness) (change, raft.Server) {
	type candidate struct {
		raft.Server
		node *meta.Node
		fitness
	}
	wanted := make(map[raft.ServerID]bool)
	var missing *raft.Server
	var candidates []candidate
	for _, n := range s.Nodes {
		if n.State == meta.Gone || n.Server == uuid.Nil {
			continue
		}
		id := raft.ServerID(n.Server.String())
		wanted[id] = true
		i := slices.IndexFunc(servers, func(x raft.Server) bool { return x.ID == id })
		if i < 0 {
			if missing == nil {
				missing = &raft.Server{ID: id, Address: raft.ServerAddress(n.ID.String())}
			}
			continue
		}
		if c := (candidate{servers[i], n, seen(n.ID)}); c.Suffrage == raft.Voter || c.steady {
			candidates = append(candidates, c)
		}
	}
	votes := min(len(candidates), maxVoters)
	votes -= 1 - votes%2
	staying := 0
	for _, c := range candidates {
		if c.node.State != meta.Draining {
			staying++
		}
	}
	if staying > 0 { // drained nodes may be switched off, so they must not be needed for a majority
		votes = min(votes, 2*staying-1)
	}

	var chosen []candidate
	zones := make(map[string]int)
	leader, main := s.Node(self), mainZone(s)
	if leader == nil || leader.Knows < meta.LevelFormat5 { // joinPending predicts an older leader's choice
		main = nil
	}
	for len(chosen) < votes {
		best := slices.MinFunc(candidates, func(a, b candidate) int {
			return cmp.Or(
				cmp.Compare(first(a.healthy), first(b.healthy)),
				cmp.Compare(first(a.node.State != meta.Draining), first(b.node.State != meta.Draining)),
				cmp.Compare(zones[a.node.Zone], zones[b.node.Zone]),
				cmp.Compare(first(main.favours(a.node.Zone, zones[a.node.Zone])), first(main.favours(b.node.Zone, zones[b.node.Zone]))),
				cmp.Compare(first(a.node.ID == self), first(b.node.ID == self)),
				cmp.Compare(first(a.Suffrage == raft.Voter), first(b.Suffrage == raft.Voter)),
				cmp.Compare(a.ID, b.ID),
			)
		})
		zones[best.node.Zone]++
		chosen = append(chosen, best)
		candidates = slices.DeleteFunc(candidates, func(c candidate) bool { return c.ID == best.ID })
	}
	// leave is how a server loses its vote, or its place: not while it is the leader.
	leave := func(how change, x raft.Server) (change, raft.Server) {
		if x.Address != raft.ServerAddress(self.String()) {
			return how, x
		}
		for _, c := range chosen {
			if c.ID != x.ID && c.Suffrage == raft.Voter && c.healthy {
				return yield, c.Server
			}
		}
		return none, x
	}
	for _, x := range servers {
		if !wanted[x.ID] {
			if how, y := leave(remove, x); how != none {
				return how, y
			}
		}
	}
	if missing != nil {
		return add, *missing
	}
	// Offline voters go first, even before their successors get a vote. Otherwise the quorum would
	// need those, and be lost for good with a new node's disk.
	for _, c := range candidates { // those that were not chosen
		if c.Suffrage == raft.Voter && !c.healthy && c.node.ID != self {
			return demote, c.Server
		}
	}
	for _, c := range chosen {
		if c.Suffrage != raft.Voter {
			return promote, c.Server
		}
	}
	for _, c := range candidates {
		if c.Suffrage == raft.Voter {
			return leave(demote, c.Server)
		}
	}
	if leader != nil && (leader.InMaintenance() || seen(self).slow) {
		for _, c := range chosen {
			if c.steady && !c.slow && !c.node.InMaintenance() && c.node.State == meta.Up {
				return yield, c.Server
			}
		}
	}
	return none, raft.Server{}
}

// zone counts the nodes that fail together.
type zone struct {
	name           string
	nodes, staying int
	oldest         uint16 // the lowest portal group
}

// mainZone returns the zone that gets the majority of both voters and replicas in a cluster of two
// zones, else nil. It ignores leases, so that a failure does not move every volume.
func mainZone(s *meta.State) *zone {
	var zones []*zone
	for _, n := range s.Nodes {
		if n.State == meta.Gone {
			continue
		}
		i := slices.IndexFunc(zones, func(z *zone) bool { return z.name == n.Zone })
		if i < 0 {
			i, zones = len(zones), append(zones, &zone{name: n.Zone, oldest: n.Group})
		}
		z := zones[i]
		z.nodes, z.oldest = z.nodes+1, min(z.oldest, n.Group)
		if n.State != meta.Draining {
			z.staying++
		}
	}
	if zones = slices.DeleteFunc(zones, func(z *zone) bool { return z.staying == 0 }); len(zones) != 2 {
		return nil
	}
	const enough = maxVoters/2 + 1
	return slices.MaxFunc(zones, func(a, b *zone) int {
		return cmp.Or(cmp.Compare(min(a.staying, enough), min(b.staying, enough)), cmp.Compare(a.nodes, b.nodes), cmp.Compare(b.oldest, a.oldest))
	})
}

// favours reports whether z breaks a tie for a zone that already has so many votes or replicas.
func (z *zone) favours(name string, has int) bool { return z != nil && has > 0 && z.name == name }
