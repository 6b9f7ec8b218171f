package admin

import (
	"context"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/health"
)

// nodes lists the members, and this node even if it is not one.
func (a *Service) nodes(ctx context.Context) []api.ClusterNode {
	c, _ := a.Cluster(ctx) // it never fails
	if slices.ContainsFunc(c.Nodes, func(n api.ClusterNode) bool { return n.Self }) {
		return c.Nodes
	}
	state := a.opt.Catalog.State()
	self := api.ClusterNode{ID: state.Node.String(), Self: true, State: "joining", Portals: a.opt.Frontend.Addresses()}
	if !c.Member {
		self.State, self.Alive, self.Owns, self.Copies = "up", true, len(state.Volumes), len(state.Volumes)
	}
	a.opt.Health.Describe(&self, !c.Member)
	return append(c.Nodes, self)
}

func eventFields(e *api.Event) (*string, time.Time) { return &e.Node, e.Time }

// ClusterSessions implements api.OverviewService.
func (a *Service) ClusterSessions(ctx context.Context) (api.Gathered[api.Session], error) {
	answers := fleet.EachNode(ctx, a.opt.Fleet, a.opt.Frontend.Sessions(), fleet.Node.Sessions)
	return fleet.Gather(answers, func(s *api.Session) (*string, time.Time) { return &s.Node, s.Started }), nil
}

// ClusterEvents implements api.OverviewService.
func (a *Service) ClusterEvents(ctx context.Context, volume string) (api.Gathered[api.Event], error) {
	own, err := a.Events(ctx, volume)
	if err != nil {
		return api.Gathered[api.Event]{}, err
	}
	ask := func(c fleet.Node, ctx context.Context) ([]api.Event, error) { return c.Events(ctx, volume) }
	all := fleet.Gather(fleet.EachNode(ctx, a.opt.Fleet, own, ask), eventFields)
	all.Items = health.CompactEvents(all.Items)
	return all, nil
}
