package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/member"
	"github.com/isergate/isergate/gateway/internal/paths"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/internal/network"
)

func (a *Service) inCluster() error {
	switch {
	case a.opt.Member == nil:
		return rules.Conflict("this node is not in a cluster: create one with \"isergate cluster init\", or join one with \"isergate cluster join TOKEN\"").Because(api.ReasonNotMember)
	case a.opt.Member.Expelled():
		return member.ErrExpelled
	}
	return nil
}

// Cluster implements api.Service.
func (a *Service) Cluster(ctx context.Context) (api.Cluster, error) {
	out, state := a.clusterWithoutHosts(), a.opt.Catalog.State()
	for i := range out.Nodes {
		a.awaitHandovers(&out.Nodes[i], func() []api.VolumeSummary {
			o, _ := a.Overview(ctx) // it never fails
			return o.Volumes
		})
	}
	if !out.Member || len(state.Targets) == 0 {
		return out, nil
	}
	var logins map[string]*api.Logins
	if out.Error == "" { // without quorum, this node's view of the others means nothing
		sessions, _ := a.ClusterSessions(ctx) // it lists the nodes that do not answer
		logins = paths.FromGathered(out.Nodes, sessions)
	}
	view := paths.New(&state, out.Nodes, logins)
	for i := range out.Nodes {
		view.DescribeNode(&out.Nodes[i])
	}
	view.Qualify(out.Survives)
	return out, nil
}

// clusterWithoutHosts asks no other node.
func (a *Service) clusterWithoutHosts() api.Cluster {
	out := a.members()
	if out.Member && out.Error == "" {
		out.Survives = describeSurvival(a.opt.Member.Raft.Survival(), a.opt.NodeName)
	}
	return out
}

func (a *Service) members() api.Cluster {
	out := api.Cluster{Nodes: []api.ClusterNode{}}
	if a.opt.Member == nil {
		return out
	}
	status, s := a.opt.Member.Raft.Status(), a.opt.Member.Raft.State()
	out.Member = true
	out.Health, out.Error = member.Health(status)
	out.PeersUnreachable, out.CertificateExpiry, out.RotatingAuthority = status.Unreachable, new(status.CertificateExpiry.UTC()), len(s.Authorities) > 1
	if !a.opt.Member.Expelled() {
		out.JoinPending = a.opt.Member.Raft.JoinPending()
	}
	owned := s.Owned()
	trash := slices.DeleteFunc(slices.Clone(s.Configurations), func(c *meta.Configuration) bool {
		v := s.Volume(c.Volume)
		return v == nil || v.Trash.Name == ""
	})
	for _, x := range a.opt.Member.Raft.Roster() {
		node := api.ClusterNode{
			ID: x.ID.String(), Address: x.Address, Zone: x.Zone, State: string(x.State), Self: x.ID == a.opt.Member.Raft.ID(), Leader: x.Leader, Voter: x.Voter,
			Alive: x.Lease != nil && !x.Lease.Expired, Owns: owned[x.ID], Portals: []string{}, Witness: x.Witness,
		}
		for _, c := range s.Configurations {
			if slices.Contains(c.Replicas, x.ID) {
				node.Copies++
			}
		}
		for _, c := range trash {
			if c.Owner == x.ID {
				node.OwnsTrash++
			}
			if slices.Contains(c.Replicas, x.ID) {
				node.CopiesTrash++
			}
		}
		if x.Lease != nil {
			node.LeaseSeconds = x.Lease.Length.Seconds()
		}
		if x.State == meta.Draining {
			node.DrainPending = a.opt.Member.Raft.DrainPending(x.ID)
		}
		if x.InMaintenance() {
			node.MaintenanceUntil, node.MaintenancePending = new(x.MaintenanceUntil), a.opt.Member.Raft.MaintenancePending(x.ID)
		}
		for _, p := range x.Portals {
			node.Portals = append(node.Portals, p.Address)
		}
		a.opt.Member.DescribeNode(x.ID, &node)
		a.opt.Health.Describe(&node, out.Error == "")
		out.Nodes = append(out.Nodes, node)
	}
	return out
}

func (a *Service) checkNotRestarting() error {
	select {
	case <-a.opt.Again:
		return rules.Conflict("this node is restarting as a cluster member")
	default:
	}
	return nil
}

// mayEnter refuses a node that is a member already, or that others would not reach.
func (a *Service) mayEnter() error {
	if err := a.checkNotRestarting(); err != nil {
		return err
	}
	switch {
	case a.opt.Member != nil && a.opt.Member.Expelled():
		return member.ErrExpelled
	case a.opt.Member != nil:
		return rules.Conflict("this node is a member of a cluster already")
	case a.opt.Config.Cluster.Listen == "":
		return rules.Conflict("this node has no cluster address: start the gateway with --cluster-listen ADDR:PORT, or cluster.listen in the configuration")
	case a.opt.Config.Demo:
		return rules.Conflict("a gateway started with --demo cannot be a cluster member: restart it without --demo")
	}
	l, err := network.Listen(a.opt.Config.Cluster.Listen)
	if err != nil { // the start anew would fail, of a node that is a member by then
		return rules.Conflict("cannot listen for cluster traffic: %w: start the gateway with a free local address (--cluster-listen ADDR:PORT)", err)
	}
	return l.Close()
}

// markSettings records whether the cluster's settings will replace this node's, or start from them.
func (a *Service) markSettings(replaced bool) error {
	if own := a.opt.Catalog.State().Settings; own.Revision == 0 || own.Copy == replaced {
		return nil
	}
	_, err := a.opt.Catalog.Update(func(s *catalog.State) error {
		s.Settings.Copy = replaced
		return nil
	})
	return err
}

// InitCluster implements api.Service.
func (a *Service) InitCluster(context.Context) error {
	a.entering.Lock()
	defer a.entering.Unlock()
	if err := a.mayEnter(); err != nil {
		return err
	}
	options, state := a.opt.Cluster, a.opt.Catalog.State()
	options.Level = state.Level
	if err := a.markSettings(false); err != nil {
		return err
	}
	if err := cluster.Init(options, state.Node); err != nil {
		return rules.Invalid("%w", err)
	}
	a.opt.Events.Emit("info", "cluster_begun", uuid.Nil, "this node created a cluster")
	close(a.opt.Again)
	return nil
}

// JoinCluster implements api.Service.
func (a *Service) JoinCluster(ctx context.Context, r api.JoinCluster) error {
	a.entering.Lock()
	defer a.entering.Unlock()
	if err := a.mayEnter(); err != nil {
		return err
	}
	state := a.opt.Catalog.State()
	if len(state.Volumes)+len(state.Targets) > 0 {
		return rules.Conflict("this node serves volumes or targets of its own, which the cluster does not know: delete them, or join with another data directory")
	}
	if len(state.Tokens) > 0 {
		return rules.Conflict("this node has API tokens of its own, which would become valid in the cluster: revoke them first")
	}
	if state.Standby.Role != "" {
		return rules.Conflict(`this node publishes for a standby site, or is one: run "isergate standby stop" first`)
	}
	// A member takes its cluster's level, which may be lower than that of a new installation.
	if err := a.markSettings(true); err != nil {
		return err
	} else if err := catalog.SetLevel(a.opt.Catalog, 0); err != nil {
		return err
	}
	options := a.opt.Cluster
	options.Replace = r.Replace
	err := cluster.Join(ctx, options, state.Node, strings.TrimSpace(r.Token))
	if err != nil {
		err = errors.Join(err, catalog.SetLevel(a.opt.Catalog, state.Level))
	}
	switch {
	case errors.Is(err, meta.ErrRefused):
		return rules.Conflict("the cluster rejected this node: %w", err)
	case errors.Is(err, cluster.ErrUnavailable):
		return api.Errorf(api.CodeUnavailable, "no cluster node is reachable: %w", err)
	case err != nil:
		return rules.Invalid("%w", err)
	}
	a.opt.Events.Emit("info", "cluster_joined", uuid.Nil, "this node has joined a cluster")
	close(a.opt.Again)
	return nil
}

// findNode returns the node with a name or address, or whose ID has a prefix.
func (a *Service) findNode(name string) (uuid.UUID, error) {
	if err := a.inCluster(); err != nil {
		return uuid.Nil, err
	}
	var found []uuid.UUID
	for _, x := range a.opt.Member.Raft.Roster() {
		if x.Address == name || strings.EqualFold(a.opt.NodeName(x.ID), name) || name != "" && strings.HasPrefix(x.ID.String(), strings.ToLower(name)) {
			found = append(found, x.ID)
		}
	}
	switch len(found) {
	case 0:
		return uuid.Nil, rules.NotFound("there is no node %q: see \"isergate cluster list\"", name).Because(api.ReasonNodeNotFound)
	case 1:
		return found[0], nil
	}
	return uuid.Nil, rules.Conflict("%d nodes match %q: use a longer prefix of the ID, or the address", len(found), name)
}

// ChangeNode implements api.Service.
func (a *Service) ChangeNode(ctx context.Context, name string, r api.ChangeNode) error {
	node, err := a.findNode(name)
	if err != nil {
		return err
	}
	name = a.opt.NodeName(node) // a removed node has none
	ctx, cancel := context.WithTimeout(ctx, base.DecideWithin)
	defer cancel()
	switch meta.NodeState(r.State) {
	case meta.Draining:
		err = a.opt.Member.Raft.Drain(ctx, node, true)
	case meta.Up:
		err = a.opt.Member.Raft.Drain(ctx, node, false)
	case meta.Gone:
		s := a.opt.Member.Raft.State()
		for _, v := range s.Volumes {
			if slices.Contains(v.Placement, node) || slices.Contains(s.Configuration(v.ID).Replicas, node) {
				return rules.Conflict("node %s is still assigned volume %s: drain it first, and wait until \"isergate cluster list\" shows that it holds none; if no other node can take the volume, add a node first", name, v.Name).Because(api.ReasonNodeInUse)
			}
		}
		release, cancel := context.WithTimeout(ctx, base.DecideWithin*2/3)
		defer cancel()
		if err = a.opt.Member.Raft.ReleaseVote(release, node); err == nil {
			err = a.opt.Member.Raft.Remove(ctx, node)
		}
	default:
		return rules.Invalid("invalid state %q: use draining, up or gone", r.State)
	}
	if err == nil {
		a.opt.Events.Emit("info", "node_"+r.State, uuid.Nil, fmt.Sprintf("node %s is %s", name, r.State))
	}
	return member.Explain(err)
}

// TransferLeadership implements api.Service.
func (a *Service) TransferLeadership(ctx context.Context, name string) error {
	node, err := a.findNode(name)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, base.DecideWithin)
	defer cancel()
	return member.Explain(a.opt.Member.Raft.Transfer(ctx, node))
}

// RotateAuthority implements api.AuthorityService.
func (a *Service) RotateAuthority(ctx context.Context) error {
	if err := a.inCluster(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, base.DecideWithin)
	defer cancel()
	if err := a.opt.Member.Raft.RotateAuthority(ctx); err != nil {
		return member.Explain(err)
	}
	a.opt.Events.Emit("info", "authority_rotation_started", uuid.Nil, "the cluster is switching to a new certificate authority")
	return nil
}

// identity describes the site for its record.
func (a *Service) identity() standby.Identity {
	if a.opt.Member == nil {
		self := a.opt.Catalog.State().Node
		return standby.Identity{Site: self, Nodes: []standby.RecordedNode{{ID: self, Name: a.opt.Config.NodeName()}}}
	}
	var out standby.Identity
	for _, x := range a.opt.Member.Raft.State().Nodes {
		n := standby.RecordedNode{ID: x.ID}
		if x.State != meta.Gone {
			n.Name, n.Address = a.opt.NodeName(x.ID), x.Address
		}
		if out.Nodes = append(out.Nodes, n); x.Group == 1 { // the founder, even after its removal
			out.Site = x.ID
		}
	}
	return out
}

// nodes lists the members, and this node even if it is not one.
func (a *Service) nodes(context.Context) []api.ClusterNode {
	c := a.members()
	if slices.ContainsFunc(c.Nodes, func(n api.ClusterNode) bool { return n.Self }) {
		return c.Nodes
	}
	state := a.opt.Catalog.State()
	self := api.ClusterNode{ID: state.Node.String(), Self: true, State: "joining", Portals: a.opt.Frontend.Addresses()}
	if !c.Member {
		self.State, self.Alive, self.Owns, self.Copies = "up", true, len(state.Volumes), len(state.Volumes)
		_, self.OwnsTrash = state.CountVolumes()
		self.CopiesTrash = self.OwnsTrash
	}
	a.opt.Health.Describe(&self, !c.Member)
	return append(c.Nodes, self)
}
