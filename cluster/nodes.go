package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cluster/meta"
)

// NodeStatus is a node as this member sees it.
type NodeStatus struct {
	*meta.Node
	Lease  *meta.Lease // nil if it never had one
	Load   meta.Load   // what it has of the volumes
	Voter  bool        // it has a vote in Raft
	Leader bool
}

// Nodes returns all nodes that are not gone, in the order of their identities.
func (m *Member) Nodes() (all []NodeStatus) {
	s := m.State()
	return m.nodes(s, s.Loads())
}

// Roster is Nodes without their Load, which is counted over all volumes.
func (m *Member) Roster() []NodeStatus { return m.nodes(m.State(), nil) }

func (m *Member) nodes(s *meta.State, loads map[uuid.UUID]meta.Load) (all []NodeStatus) {
	leader, _ := m.leader()
	var servers []raft.Server
	if e := m.engine.Load(); e != nil {
		servers = e.raft.GetConfiguration().Configuration().Servers
	}
	for _, n := range s.Nodes {
		if n.State == meta.Gone {
			continue
		}
		votes := slices.ContainsFunc(servers, func(x raft.Server) bool {
			return string(x.ID) == n.Server.String() && x.Suffrage == raft.Voter
		})
		all = append(all, NodeStatus{Node: n, Lease: s.Lease(n.ID), Load: loads[n.ID], Voter: votes, Leader: n.ID == leader})
	}
	return all
}

// Drain says that a node is to give up its volumes, and that others are preferred to it meanwhile; or, with false, that it takes volumes again. What it owns, and then its replicas, go to other
// nodes by themselves; NodeStatus.Load tells how far that is. A replica that no other node can take goes too, so the volume has one less, unless it is the last one.
func (m *Member) Drain(ctx context.Context, node uuid.UUID, drain bool) error {
	state := meta.Up
	if drain {
		state = meta.Draining
	}
	return m.setState(ctx, node, state)
}

// Remove removes a node for ever. It is refused while a volume is, or is to be, on the node: Drain it first, until its Load has no Replicas.
func (m *Member) Remove(ctx context.Context, node uuid.UUID) error {
	return m.setState(ctx, node, meta.Gone)
}

func (m *Member) setState(ctx context.Context, node uuid.UUID, state meta.NodeState) error {
	return m.Update(ctx, nodeChange(node, func(n *meta.Node) { n.State = state }))
}

// Maintain plans a node's absence until a time, or ends it if that is zero. The node hands over its
// volumes and keeps its replicas.
func (m *Member) Maintain(ctx context.Context, node uuid.UUID, until time.Time) error {
	if err := m.requireLevel5("maintenance"); err != nil {
		return err
	}
	change := nodeChange(node, func(n *meta.Node) { n.MaintenanceUntil = until.UTC() })
	return m.updateWith(ctx, change, func(s, next *meta.State) (*meta.Update, error) {
		u, err := s.Diff(next)
		if err != nil || until.IsZero() || s.Node(node).InMaintenance() {
			return u, err
		}
		guardOtherNodes(u, s, node)
		return u, checkMaintenance(m.nodes(next, nil))
	})
}

// guardOtherNodes rewrites the other nodes unchanged. The update then conflicts with a concurrent
// change of any of them, and is checked again.
func guardOtherNodes(u *meta.Update, s *meta.State, node uuid.UUID) {
	for _, n := range s.Nodes {
		if n.ID != node && n.State != meta.Gone {
			u.Nodes = append(u.Nodes, meta.Edit[uuid.UUID, *meta.Node]{Key: n.ID, Expect: n.Revision, Record: new(*n)})
		}
	}
}

// checkMaintenance requires a majority of the voters, and a server, outside maintenance.
func checkMaintenance(nodes []NodeStatus) error {
	margin, served := 0, false
	for _, n := range nodes {
		served = served || n.State == meta.Up && !n.Witness && !n.InMaintenance()
		if n.Voter && n.InMaintenance() {
			margin--
		} else if n.Voter {
			margin++
		}
	}
	const text = "%w: no %s would be left outside maintenance: resume or add another node first"
	switch {
	case !served:
		return fmt.Errorf(text, meta.ErrRefused, "server")
	case margin <= 0:
		return fmt.Errorf(text, meta.ErrRefused, "quorum")
	}
	return nil
}

// requireLevel5 keeps out of the log what would stop older nodes.
func (m *Member) requireLevel5(feature string) error {
	if m.State().Level < meta.LevelFormat5 {
		return fmt.Errorf("%w: %s needs format level %d", meta.ErrRefused, feature, meta.LevelFormat5)
	}
	return nil
}

func nodeChange(node uuid.UUID, edit func(*meta.Node)) func(*meta.State) error {
	return func(s *meta.State) error {
		was := s.Node(node)
		if was == nil {
			return fmt.Errorf("%w: there is no node %s", meta.ErrRefused, node)
		}
		n := *was
		edit(&n)
		meta.Put(&s.Nodes, &n)
		return nil
	}
}
