package devcluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/backoff"
)

const pollInterval = 50 * time.Millisecond

// assemble creates the cluster unless it exists, and joins the nodes that are not members.
func (c *Cluster) assemble(ctx context.Context) error {
	var member *Node
	for i, n := range c.Nodes {
		s, err := n.awaitStart(ctx, i+1, member)
		if err != nil {
			return err
		}
		if s.Member && member == nil {
			member = n
		}
	}
	if member == nil {
		member = c.Nodes[0]
		if err := c.found(ctx, member); err != nil {
			return err
		}
		if err := member.awaitMembership(ctx); err != nil {
			return err
		}
	}
	for i, n := range c.Nodes {
		s, err := n.API.Cluster(ctx)
		if err == nil && !s.Member {
			var t api.Token
			if t, err = member.API.NewToken(ctx, api.NewToken{}); err == nil {
				err = n.API.JoinCluster(ctx, api.JoinCluster{Token: t.Token})
			}
		}
		if err != nil {
			return fmt.Errorf("node %d: %w", i+1, err)
		}
		if err := n.awaitMembership(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (c *Cluster) found(ctx context.Context, n *Node) error {
	if c.opt.Found != nil {
		return c.opt.Found(ctx, n)
	}
	return n.API.InitCluster(ctx)
}

// awaitStart waits until the node serves. It fails if the node belongs to another cluster than
// member, which may be nil.
func (n *Node) awaitStart(ctx context.Context, number int, member *Node) (api.Cluster, error) {
	for deadline := time.Now().Add(time.Minute); ; {
		notServing := n.Serving(ctx)
		s, err := n.API.Cluster(ctx)
		stranger := false
		if id := self(s).ID; id != "" && member != nil {
			others, err := member.API.Cluster(ctx)
			stranger = err == nil && !slices.ContainsFunc(others.Nodes, func(o api.ClusterNode) bool { return o.ID == id })
		}
		switch err = cmp.Or(notServing, err); {
		case stranger || s.Health == "removed":
			return s, fmt.Errorf("node %d is not a member of this cluster: delete %s so that it rejoins, or use another --dir", number, n.Dir)
		case s.Health == "refused":
			return s, fmt.Errorf("node %d, in %s: %s", number, n.Dir, s.Error)
		case err == nil:
			return s, nil
		case time.Now().After(deadline):
			return s, fmt.Errorf("node %d is not ready: %w: see %s", number, err, n.log())
		}
		if err := backoff.Sleep(ctx, pollInterval); err != nil {
			return s, err
		}
	}
}

// awaitMembership waits until the node has a lease and serves, and sets its ID.
func (n *Node) awaitMembership(ctx context.Context) error {
	for {
		if s, err := n.API.Cluster(ctx); err == nil && self(s).Alive && n.Serving(ctx) == nil {
			n.ID = self(s).ID
			return nil
		}
		if err := backoff.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}

// Serving returns why the node does not serve hosts, or nil.
func (n *Node) Serving(ctx context.Context) error {
	s, err := n.API.Status(ctx)
	switch {
	case err != nil:
		return err
	case s.State == api.Serving && s.Cluster == "":
		return nil
	case s.PeersUnreachable != "":
		return fmt.Errorf("the gateway is not serving; unreachable peers: %s", s.PeersUnreachable)
	}
	return fmt.Errorf("the gateway is %s", cmp.Or(s.Cluster, s.State))
}

func self(s api.Cluster) api.ClusterNode {
	if i := slices.IndexFunc(s.Nodes, func(n api.ClusterNode) bool { return n.Self }); i >= 0 {
		return s.Nodes[i]
	}
	return api.ClusterNode{}
}
