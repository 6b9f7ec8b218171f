package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cluster/meta"
)

// This file says what a join, a drain, maintenance or a removal still waits for.

// committedServers is the Raft configuration that a node has applied last.
type committedServers struct {
	index   uint64
	servers []raft.Server // nil after a snapshot, which does not pass them on
}

// view is one node's current knowledge of the cluster.
type view struct {
	*meta.State
	committedServers
	leader uuid.UUID
}

// view returns nil while the node's knowledge may be stale, or a Raft membership change is in flight.
func (m *Member) view() *view {
	e := m.engine.Load()
	leader, led := m.leader()
	if e == nil || !led || !m.Lease().Holds(time.Now()) {
		return nil
	}
	v := &view{State: m.State(), leader: leader}
	if c := e.committed.Load(); c != nil {
		v.committedServers = *c
	}
	latest := e.raft.GetConfiguration().Configuration().Servers
	if v.servers != nil && !slices.Equal(v.servers, latest) {
		return nil
	}
	v.servers = latest
	return v
}

const pendingQuorum = "the voters are changing, or this node has not reached a quorum"

func (v *view) online(node uuid.UUID) bool {
	l := v.Lease(node)
	return l != nil && !l.Expired
}

// quorumWithout reports whether the online voters that are not absent form a majority.
func (v *view) quorumWithout(absent func(*meta.Node) bool) bool { return v.spareVoters(absent) >= 0 }

// spareVoters returns how many more voters can fail. It is negative without a quorum.
func (v *view) spareVoters(absent func(*meta.Node) bool) int {
	voters, left := 0, 0
	for _, x := range v.servers {
		if x.Suffrage != raft.Voter {
			continue
		}
		voters++
		id, _ := uuid.Parse(string(x.Address))
		if v.online(id) && !absent(v.Node(id)) {
			left++
		}
	}
	return left - voters/2 - 1
}

// JoinPending says why the cluster cannot rely on this node yet. It returns "" once the node has
// its share of the votes and replicas, and every online node knows the voters.
func (m *Member) JoinPending() string {
	if v := m.view(); v != nil {
		return v.joinPending(m.node)
	}
	return pendingQuorum
}

func (v *view) joinPending(node uuid.UUID) string {
	self := v.Node(node)
	if self == nil || self.State == meta.Joining {
		return "this node is catching up with the cluster state"
	}
	seen := func(id uuid.UUID) fitness { return fitness{healthy: v.online(id), steady: v.online(id)} }
	if how, _ := membership(v.servers, v.State, v.leader, seen); how != none {
		return "the voters are not assigned yet"
	}
	for _, l := range v.Leases {
		if !l.Expired && l.Applied < v.index { // it would refuse its vote to a new voter
			return fmt.Sprintf("node %s has not confirmed the voters yet", v.Node(l.Node).Address)
		}
	}
	missing := 0
	for i, c := range v.Configurations {
		x := v.Volumes[i]
		if self.State != meta.Up || c.Recovered || x.Deleting != nil || v.Ownerless(c) {
			continue // no replica is made
		}
		if !inSync(c, node) && (slices.Contains(x.Placement, node) || len(x.Placement) < v.WantedCopies(x)) {
			missing++
		}
	}
	if missing > 0 {
		return fmt.Sprintf("replicas not yet in sync on this node: %d", missing)
	}
	if old := replacedBy(v.State, node); len(old) > 0 {
		return "the replaced node is not removed yet: " + cmp.Or(v.drainPending(old[0].ID), "it holds nothing")
	}
	return ""
}

// DrainPending says why a draining node cannot be switched off yet. It returns "" once the node has
// no replica, is due none, and quorum survives the loss of all draining nodes.
func (m *Member) DrainPending(node uuid.UUID) string {
	if v := m.view(); v != nil {
		return v.drainPending(node)
	}
	return pendingQuorum
}

func (v *view) drainPending(node uuid.UUID) string {
	if l := v.Loads()[node]; l.Replicas > 0 {
		return fmt.Sprintf("volumes still on it: %d, of which it serves %d", l.Replicas, l.Owned)
	}
	draining := func(n *meta.Node) bool { return n.State == meta.Draining }
	successor := slices.ContainsFunc(v.Nodes, func(n *meta.Node) bool { return n.State == meta.Up || n.State == meta.Joining })
	if successor && !v.quorumWithout(draining) {
		return "the other nodes have no quorum without it"
	}
	return ""
}

// MaintenancePending says why a node in maintenance cannot be stopped yet. It returns "" once the
// node owns nothing, and the cluster serves every volume without all nodes in maintenance.
func (m *Member) MaintenancePending(node uuid.UUID) string {
	if v := m.view(); v != nil {
		return v.maintenancePending(node)
	}
	return pendingQuorum
}

func (v *view) maintenancePending(node uuid.UUID) string {
	if !v.quorumWithout((*meta.Node).InMaintenance) {
		return "the other nodes have no quorum without it"
	}
	if spare, volume := v.spareReplicas((*meta.Node).InMaintenance); spare < 0 {
		return fmt.Sprintf("volume %s has too few in-sync replicas on other nodes", volume)
	}
	if owned := v.Owned()[node]; owned > 0 {
		return fmt.Sprintf("volumes that it still serves: %d", owned)
	}
	return ""
}

// ReleaseVote returns once the other nodes have a quorum without this one, so that it can be removed
// and switched off. If necessary it drains the node, which moves its vote. If ctx ends first, it
// undoes that and returns an error. The last node of a cluster needs no successor.
func (m *Member) ReleaseVote(ctx context.Context, node uuid.UUID) (err error) {
	s, err := m.Current(ctx)
	if err != nil {
		return err
	}
	was := s.Node(node)
	if was == nil || !slices.ContainsFunc(s.Nodes, func(n *meta.Node) bool { return n.ID != node && n.State != meta.Gone && n.Server != uuid.Nil }) {
		return nil
	}
	for drained := was.State == meta.Draining; ; {
		v := m.view()
		if v != nil && v.quorumWithout(func(n *meta.Node) bool { return n.ID == node }) {
			return nil
		}
		if v != nil && !drained {
			if err := m.Drain(ctx, node, true); err != nil {
				return err
			}
			drained = true
		}
		select {
		case <-time.After(m.opt.Heartbeat / 8):
			continue
		case <-ctx.Done():
		}
		if drained && was.State != meta.Draining {
			undo, cancel := context.WithTimeout(m.life, 4*m.opt.Heartbeat)
			defer cancel()
			if err := m.setState(undo, node, was.State); err != nil {
				return err
			}
		}
		return fmt.Errorf("%w: the other nodes have no quorum without node %s: first start or remove the nodes that are offline, or undrain one", meta.ErrRefused, node)
	}
}
