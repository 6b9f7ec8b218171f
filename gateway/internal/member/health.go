package member

import (
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// ErrExpelled is returned by a node that was removed from its cluster.
var ErrExpelled error = api.Errorf(api.CodeConflict, "this node is no longer a cluster member, or is a copy of one: see \"isergate cluster list\"").Because(api.ReasonNotMember)

// Expelled reports whether the cluster has removed or refuses this node.
func (m *Member) Expelled() bool {
	health := m.Raft.Status().Health
	return health == cluster.Removed || health == cluster.Refused
}

// Ready returns an error while this node's view of the cluster may be arbitrarily old.
func (m *Member) Ready() error {
	switch {
	case m.Expelled():
		return ErrExpelled
	case !m.ready.Load():
		return api.Errorf(api.CodeUnavailable, "no quorum: this node has not reached its peers since it started: see \"isergate cluster list\"").Because(api.ReasonNoQuorum)
	}
	return nil
}

// Describe adds the node's membership to its status.
func (m *Member) Describe(out *api.Status) {
	out.Member, out.Slow = true, m.Raft.Slow()[m.Raft.ID()]
	out.DiskError = m.diskError()
	for peer := range m.prober.Latency().Narrow {
		out.NarrowLinks = append(out.NarrowLinks, peer.String())
	}
	slices.Sort(out.NarrowLinks)
	status := m.Raft.Status()
	if health, advice := Health(status); advice != "" {
		out.Cluster, out.PeersUnreachable = health, status.Unreachable
	}
	switch {
	case m.Expelled():
		out.State = api.Expelled
	case !m.ready.Load():
		out.State = "starting"
	case out.Cluster != "":
		out.State = api.NotServing
	}
}

// DescribeNode adds the leader's verdict on a node.
func (m *Member) DescribeNode(id uuid.UUID, out *api.ClusterNode) {
	if v, ok := m.Raft.Verdicts()[id]; ok && out.Alive {
		out.Unfit = &api.Unfit{Cause: string(v.Cause), Reason: v.Reason, Name: v.Name}
	}
}

// Health says how a node's part in its cluster is, and what to do if it has none.
func Health(status cluster.Status) (health, trouble string) {
	const anew = "start the gateway with a new --data-dir, and join"
	switch {
	case status.Health == cluster.Removed:
		return string(status.Health), "it was removed from the cluster permanently: to use this machine again, " + anew
	case errors.Is(status.Err, cluster.ErrCopy):
		return string(status.Health), status.Err.Error() + ". Stop this gateway. To add this machine as another node, " + anew
	case status.Health == cluster.Refused:
		return string(status.Health), "its peers reject it. If it was removed while it was offline, " + anew + ". If the cluster was recovered without it, see \"isergate cluster leave --help\""
	case errors.Is(status.Err, cluster.ErrOutdatedVoters):
		return "outdated", status.Err.Error()
	case status.Err != nil:
		return string(status.Health), status.Err.Error()
	case !status.Lease.Holds(time.Now()):
		return "cut off", "no quorum: this node accepts no changes and serves no volumes; the list may be stale. If the other nodes have moved, start it with --cluster-peers. If a majority is permanently lost, see \"isergate cluster recover --help\""
	}
	return string(status.Health), ""
}

// Explain translates an error of the cluster.
func Explain(err error) error {
	switch {
	case errors.Is(err, catalog.ErrUpgrade):
		return api.Errorf(api.CodeConflict, "%w", err).Because(api.ReasonUpgradeIncomplete)
	case errors.Is(err, meta.ErrRefused):
		return api.Errorf(api.CodeConflict, "%w", err)
	case errors.Is(err, cluster.ErrUnavailable), errors.Is(err, cluster.ErrUncertain):
		return api.Errorf(api.CodeUnavailable, "%w: a majority of the nodes must be online; see \"isergate cluster list\"", err).Because(api.ReasonNoQuorum)
	}
	return err
}
