package member

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	// loginGrace is for how long after the end of the lease a login waits for the next one. It
	// outlasts an election.
	loginGrace = 5 * time.Second
	leasePoll  = 20 * time.Millisecond
)

// AwaitQuorum implements frontend.Paths.
func (m *Member) AwaitQuorum(ctx context.Context) bool {
	for {
		left := m.Raft.Lease().Left(time.Now())
		if left > 0 {
			return true
		}
		if left < -loginGrace || backoff.Sleep(ctx, leasePoll) != nil {
			return false
		}
	}
}

// PortalGroup returns the tag of this node's portal group. A member waits until it knows its own; false: the node stopped meanwhile.
func (m *Member) PortalGroup(ctx context.Context) (uint16, bool) {
	for s := m.Raft.State(); ; {
		if self := s.Node(m.Raft.ID()); self != nil {
			return self.Group, true
		}
		var err error
		if s, err = m.Raft.Watch(ctx, s.Index); err != nil {
			return 0, false
		}
	}
}

// portGroups returns what tells initiators of a volume's paths: each node is a group, and its owner's is the one to prefer. The others forward.
func (m *Member) portGroups(id uuid.UUID) []scsi.PortGroup {
	s := m.Raft.State()
	return groupsOf(s, s.Configuration(id), func(node uuid.UUID) bool {
		if node == m.Raft.ID() { // if it is cut off it does not hear that its lease has expired
			return m.leased()
		}
		return online(s, node)
	})
}

func groupsOf(s *meta.State, c *meta.Configuration, lives func(uuid.UUID) bool) (groups []scsi.PortGroup) {
	for _, node := range s.Nodes {
		tag := node.Group
		if node.State != meta.Up && !lives(node.ID) {
			node = cmp.Or(successorAtPortal(s, node), node)
		}
		if node.State == meta.Gone || node.Witness {
			continue
		}
		g := scsi.PortGroup{ID: tag, Ports: []uint16{tag}, State: scsi.Unavailable, Others: []scsi.AccessState{scsi.ActiveOptimized, scsi.ActiveNonOptimized, scsi.Transitioning}}
		switch {
		case c == nil || !lives(node.ID):
		case c.Owner == node.ID:
			g.State = scsi.ActiveOptimized
		case lives(c.Owner) && !s.IsWitness(c.Owner):
			g.State = scsi.ActiveNonOptimized
		default: // another one is about to take over
			g.State = scsi.Transitioning
		}
		groups = append(groups, g)
	}
	return groups
}

// successorAtPortal returns the latest node that has taken over a portal address of an old one, or nil.
// Linux reconnects to that address and keeps the old node's group number. It fails the path unless that
// group is still reported, so the group shows the successor's state.
func successorAtPortal(s *meta.State, old *meta.Node) (latest *meta.Node) {
	inherited := func(p meta.Portal) bool {
		return slices.ContainsFunc(old.Portals, func(q meta.Portal) bool { return q.Address == p.Address })
	}
	for _, n := range s.Nodes {
		if n.State != meta.Gone && n.Group > cmp.Or(latest, old).Group && slices.ContainsFunc(n.Portals, inherited) {
			latest = n
		}
	}
	return latest
}

// BestGroup returns the portal group of the node that owns the most of a target's volumes; 0: nobody does, or it is this one.
func (m *Member) BestGroup(t *catalog.Target) uint16 {
	s := m.Raft.State()
	owned := map[uuid.UUID]int{}
	best := m.Raft.ID()
	for _, lun := range t.LUNs {
		c := s.Configuration(lun.Unit()) // a snapshot has none
		if c == nil || !online(s, c.Owner) || s.IsWitness(c.Owner) {
			continue
		}
		if owned[c.Owner]++; owned[c.Owner] > owned[best] {
			best = c.Owner
		}
	}
	if node := s.Node(best); node != nil && best != m.Raft.ID() {
		return node.Group
	}
	return 0
}

// otherPortals returns the portals of all other nodes, for discovery.
func otherPortals(s *meta.State, self uuid.UUID) []iscsi.Portal {
	var list []iscsi.Portal
	for _, node := range s.Nodes {
		if node.ID == self || node.State == meta.Gone {
			continue
		}
		for _, p := range node.Portals {
			if p.Transport == "auto" {
				p.Transport = ""
			}
			list = append(list, iscsi.Portal{Advertise: p.Address, Group: node.Group, Transport: p.Transport})
		}
	}
	return list
}
