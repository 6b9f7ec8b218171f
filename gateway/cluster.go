package gateway

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// What an administrator asks of the cluster.

func (n *Node) inCluster() error {
	switch {
	case n.member == nil:
		return conflict("this node is in no cluster: begin one with \"isergate cluster init\", or join one with \"isergate cluster join TOKEN\"")
	case n.expelled():
		return errExpelled
	}
	return nil
}

// errExpelled is what a node says whose cluster goes on without it. What it knows is worth nothing any more.
var errExpelled = conflict("this node is in no cluster any more: see \"isergate cluster list\"")

// Cluster implements api.Service.
func (n *Node) Cluster(context.Context) (api.Cluster, error) {
	out := api.Cluster{Nodes: []api.ClusterNode{}}
	if n.member == nil {
		return out, nil
	}
	status, s := n.member.Status(), n.member.State()
	out.Member = true
	out.Health, out.Error = partIn(status)
	out.PeersUnreachable, out.CertificateExpiry, out.RotatingAuthority = status.Unreachable, utc(status.CertificateExpiry), len(s.Authorities) > 1
	owned := s.Owned()
	for _, x := range n.member.Nodes() {
		node := api.ClusterNode{
			ID: x.ID.String(), Address: x.Address, Zone: x.Zone, State: string(x.State), Self: x.ID == n.member.ID(), Leader: x.Leader, Voter: x.Voter,
			Alive: x.Lease != nil && !x.Lease.Expired, Owns: owned[x.ID], Portals: []string{},
		}
		for _, c := range s.Configurations {
			if slices.Contains(c.Replicas, x.ID) {
				node.Copies++
			}
		}
		for _, p := range x.Portals {
			node.Portals = append(node.Portals, p.Address)
		}
		out.Nodes = append(out.Nodes, node)
	}
	return out, nil
}

// mayEnter refuses a node that is a member already, or that others would not reach.
func (n *Node) mayEnter() error {
	select {
	case <-n.again:
		return conflict("this node is about to start anew as a member of a cluster")
	default:
	}
	switch {
	case n.expelled():
		return errExpelled
	case n.member != nil:
		return conflict("this node is a member of a cluster already")
	case n.cfg.Cluster.Listen == "":
		return conflict("other nodes do not reach this one: start the gateway with --cluster-listen ADDR:PORT, or cluster.listen in the configuration")
	case n.cfg.Demo:
		return conflict("a gateway that was started with --demo is for this machine only: start it without")
	}
	l, err := net.Listen("tcp", n.cfg.Cluster.Listen)
	if err != nil { // the start anew would fail, of a node that is a member by then
		return conflict("other nodes would not reach this one: %w: start the gateway with an address of this machine that is free (--cluster-listen ADDR:PORT)", err)
	}
	return l.Close()
}

// startAnew has the process start the node again, once this answer is given.
func (n *Node) startAnew() { close(n.again) }

// Again is closed when the node is to be stopped and started anew with the same options: it is in a cluster from then on.
func (n *Node) Again() <-chan struct{} { return n.again }

// InitCluster implements api.Service.
func (n *Node) InitCluster(context.Context) error {
	n.admin.Lock()
	defer n.admin.Unlock()
	if err := n.mayEnter(); err != nil {
		return err
	}
	if err := cluster.Init(n.memberOptions(), n.catalog.State().Node); err != nil {
		return invalid("%w", err)
	}
	n.event("info", "cluster_begun", uuid.Nil, "this node is the first of a cluster")
	n.startAnew()
	return nil
}

// JoinCluster implements api.Service.
func (n *Node) JoinCluster(ctx context.Context, r api.JoinCluster) error {
	n.admin.Lock()
	defer n.admin.Unlock()
	if err := n.mayEnter(); err != nil {
		return err
	}
	state := n.catalog.State()
	if len(state.Volumes)+len(state.Targets) > 0 {
		return conflict("this node serves volumes or targets of its own, which the cluster does not know: delete them, or join with another data directory")
	}
	err := cluster.Join(ctx, n.memberOptions(), state.Node, strings.TrimSpace(r.Token))
	switch {
	case errors.Is(err, meta.ErrRefused):
		return conflict("the cluster refuses this node: %w", err)
	case errors.Is(err, cluster.ErrUnavailable):
		return api.Errorf(api.CodeUnavailable, "no node of the cluster answers: %w", err)
	case err != nil:
		return invalid("%w", err)
	}
	n.event("info", "cluster_joined", uuid.Nil, "this node has joined a cluster")
	n.startAnew()
	return nil
}

// decideWithin bounds how long a person waits for a majority to decide: a leader may have to be elected first.
const decideWithin = 15 * time.Second

// tokenValid is for how long a token is good if nothing else is said.
const tokenValid = time.Hour

// NewToken implements api.Service.
func (n *Node) NewToken(ctx context.Context, r api.NewToken) (api.Token, error) {
	if err := n.inCluster(); err != nil {
		return api.Token{}, err
	}
	valid := tokenValid
	if r.ValidSeconds != 0 {
		valid = time.Duration(r.ValidSeconds * float64(time.Second))
	}
	if valid < time.Second || valid > 30*24*time.Hour {
		return api.Token{}, invalid("a token is good for a second to 30 days, not for %s", valid)
	}
	ctx, cancel := context.WithTimeout(ctx, decideWithin)
	defer cancel()
	expires := time.Now().Add(valid).UTC()
	text, err := n.member.NewToken(ctx, valid, r.Reusable)
	if err != nil {
		return api.Token{}, decided(err)
	}
	return api.Token{Token: text, Expires: expires}, nil
}

// findNode returns the node that a person means: by its identity, or the first digits of it, or its address.
func (n *Node) findNode(name string) (uuid.UUID, error) {
	var found []uuid.UUID
	for _, x := range n.member.Nodes() {
		if x.Address == name || name != "" && strings.HasPrefix(x.ID.String(), strings.ToLower(name)) {
			found = append(found, x.ID)
		}
	}
	switch len(found) {
	case 0:
		return uuid.Nil, notFound("there is no node %q: see \"isergate cluster list\"", name)
	case 1:
		return found[0], nil
	}
	return uuid.Nil, conflict("%d nodes begin with %q: write more of it", len(found), name)
}

// ChangeNode implements api.Service.
func (n *Node) ChangeNode(ctx context.Context, name string, r api.ChangeNode) error {
	if err := n.inCluster(); err != nil {
		return err
	}
	node, err := n.findNode(name)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, decideWithin)
	defer cancel()
	switch meta.NodeState(r.State) {
	case meta.Draining:
		err = n.member.Drain(ctx, node, true)
	case meta.Up:
		err = n.member.Drain(ctx, node, false)
	case meta.Gone:
		s := n.member.State()
		for _, v := range s.Volumes {
			if slices.Contains(v.Placement, node) || slices.Contains(s.Configuration(v.ID).Replicas, node) {
				return conflict("node %s is to hold volume %s: drain it first, and wait until \"isergate cluster list\" shows that it holds none; where no other node can take it, one has to join before", node, v.Name)
			}
		}
		err = n.member.Remove(ctx, node)
	default:
		return invalid("%q is no state: use draining, up or gone", r.State)
	}
	if err == nil {
		n.event("info", "node_"+r.State, uuid.Nil, fmt.Sprintf("node %s is %s", node, r.State))
	}
	return decided(err)
}

// TransferLeadership implements api.Service.
func (n *Node) TransferLeadership(ctx context.Context, name string) error {
	if err := n.inCluster(); err != nil {
		return err
	}
	node, err := n.findNode(name)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, decideWithin)
	defer cancel()
	return decided(n.member.Transfer(ctx, node))
}

// RotateAuthority implements api.AuthorityService.
func (n *Node) RotateAuthority(ctx context.Context) error {
	if err := n.inCluster(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, decideWithin)
	defer cancel()
	if err := n.member.RotateAuthority(ctx); err != nil {
		return decided(err)
	}
	n.event("info", "authority_rotation_started", uuid.Nil, "the cluster is switching to a new certificate authority")
	return nil
}

// decided translates an error of the cluster.
func decided(err error) error {
	switch {
	case errors.Is(err, meta.ErrRefused):
		return conflict("%w", err)
	case errors.Is(err, cluster.ErrUnavailable), errors.Is(err, cluster.ErrUncertain):
		return api.Errorf(api.CodeUnavailable, "%w: a majority of the nodes has to run, see \"isergate cluster list\"", err)
	}
	return err
}

// agreed is the catalogue of a cluster. Its errors say what to do.
type agreed struct {
	*catalog.Agreed
	n *Node
}

// Update implements catalog.Store.
func (a agreed) Update(change func(*catalog.State) error) (catalog.State, error) {
	if a.n.expelled() {
		return a.State(), errExpelled
	}
	s, err := a.Agreed.Update(change)
	return s, decided(err)
}
