package admin

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/health"
)

// These bound a listing's wait for another node, and for one whose lease has expired.
const (
	peerTimeout    = 2 * time.Second
	expiredTimeout = 300 * time.Millisecond
)

// answer is one node's reply.
type answer[T any] struct {
	node  api.ClusterNode
	value T
	err   error
}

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

// askAll asks the other nodes at the same time. own is this node's answer.
func askAll[T any](ctx context.Context, a *Service, own T, ask func(*api.Client, context.Context) (T, error)) []answer[T] {
	nodes := a.nodes(ctx)
	answers := make([]answer[T], len(nodes))
	var asking sync.WaitGroup
	for i, node := range nodes {
		if node.Self {
			answers[i] = answer[T]{node, own, nil}
			continue
		}
		asking.Go(func() {
			timeout := peerTimeout
			if !node.Alive {
				timeout = expiredTimeout
			}
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			peer := a.opt.Topology.Client(uuid.MustParse(node.ID))
			defer peer.Close()
			value, err := ask(peer, ctx)
			if err != nil && ctx.Err() != nil {
				err = fmt.Errorf("no reply within %s", timeout)
			} else if api.Unreachable(err) {
				err = fmt.Errorf("connection to %s refused", node.Address)
			}
			answers[i] = answer[T]{node, value, err}
		})
	}
	asking.Wait()
	return answers
}

// gather merges the lists of all nodes in order of time. fields locates an item's node and time.
func gather[T any](answers []answer[[]T], fields func(*T) (node *string, at time.Time)) api.Gathered[T] {
	out := api.Gathered[T]{Items: []T{}, Unreachable: []api.UnreachableNode{}}
	for _, answer := range answers {
		// A node that lacks the route or the volume has no such items.
		if answer.err != nil && api.CodeOf(answer.err) != api.CodeNotFound {
			out.Unreachable = append(out.Unreachable, api.UnreachableNode{Node: answer.node.ID, Error: answer.err.Error()})
		}
		for _, item := range answer.value {
			node, _ := fields(&item)
			*node = answer.node.ID
			out.Items = append(out.Items, item)
		}
	}
	slices.SortStableFunc(out.Items, func(x, y T) int {
		_, first := fields(&x)
		_, second := fields(&y)
		return first.Compare(second)
	})
	return out
}

func eventFields(e *api.Event) (*string, time.Time) { return &e.Node, e.Time }

// ClusterSessions implements api.OverviewService.
func (a *Service) ClusterSessions(ctx context.Context) (api.Gathered[api.Session], error) {
	answers := askAll(ctx, a, a.opt.Frontend.Sessions(), (*api.Client).Sessions)
	return gather(answers, func(s *api.Session) (*string, time.Time) { return &s.Node, s.Started }), nil
}

// ClusterEvents implements api.OverviewService.
func (a *Service) ClusterEvents(ctx context.Context, volume string) (api.Gathered[api.Event], error) {
	own, err := a.Events(ctx, volume)
	if err != nil {
		return api.Gathered[api.Event]{}, err
	}
	ask := func(c *api.Client, ctx context.Context) ([]api.Event, error) { return c.Events(ctx, volume) }
	all := gather(askAll(ctx, a, own, ask), eventFields)
	all.Items = health.CompactEvents(all.Items)
	return all, nil
}
