package cmdshared

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/backoff"
)

// joinStall is how long init and join wait without seeing progress.
const joinStall = time.Minute

// Poll calls pending until it returns "" or an error, and shows its text as progress. If ctx ends
// first, it returns the last text with the error.
func Poll(ctx context.Context, c *cli.Env, command string, pending func() (string, error)) (string, error) {
	var last atomic.Pointer[string]
	last.Store(new("the gateway does not answer"))
	defer c.Progress(func() string { return command + ": " + *last.Load() })()
	for {
		text, err := pending()
		if text == "" || err != nil {
			return text, err
		}
		if ctx.Err() == nil {
			last.Store(&text)
		}
		if backoff.Sleep(ctx, 50*time.Millisecond) != nil {
			return *last.Load(), ctx.Err()
		}
	}
}

// AwaitJoined waits until a new member serves, and has its share of the votes and replicas.
func AwaitJoined(ctx context.Context, c *cli.Env, node *api.Client) (s api.Cluster, err error) {
	seen, progressed := map[string]bool{}, time.Now()
	_, err = Poll(ctx, c, "waiting", func() (text string, err error) {
		s, err = node.Cluster(ctx)
		switch {
		case err != nil || !s.Member:
			text = "the gateway is restarting"
		case s.Error != "" && s.Health != "cut off":
			text = s.Error
		case s.JoinPending != "":
			text = s.JoinPending
		case !slices.ContainsFunc(s.Nodes, func(n api.ClusterNode) bool { return n.Self && n.Alive }):
			text = "this node holds no lease"
		case !Served(ctx, node):
			text = "not all volumes are served"
		default:
			return "", nil
		}
		if !seen[text] {
			seen[text], progressed = true, time.Now()
		}
		if time.Since(progressed) > joinStall {
			return text, api.Errorf(api.CodeTimeout, "the node is a member but is not active yet: %s; see \"isergate cluster list\" and the gateway's log", text)
		}
		return text, nil
	})
	return s, err
}

// Served reports whether a node knows the cluster's volumes, and all of them are served.
func Served(ctx context.Context, node *api.Client) bool {
	volumes, err := node.Volumes(ctx)
	return err == nil && !slices.ContainsFunc(volumes, func(v api.Volume) bool {
		return v.State == "standby" || v.State == "opening"
	})
}

// ItemsOf returns the items of all nodes, and warns of each node that did not answer.
func ItemsOf[T any](c *cli.Env, g api.Gathered[T]) []T {
	for _, n := range g.Unreachable {
		c.Warn("node %s is unreachable, so the list is incomplete: %s", c.NameOf(n.Node), n.Error)
	}
	return g.Items
}

// Gathered applies ItemsOf to the reply of a request.
func Gathered[T any](c *cli.Env, ask func(*api.Client, context.Context) (api.Gathered[T], error)) func(*api.Client, context.Context) ([]T, error) {
	return func(node *api.Client, ctx context.Context) ([]T, error) {
		all, err := ask(node, ctx)
		return ItemsOf(c, all), err
	}
}

// SiteEvents returns a function that fetches the events of all nodes, and warns of each unreachable one once.
func SiteEvents(c *cli.Env) func(*api.Client, context.Context, string) ([]api.Event, error) {
	warned := map[string]bool{} // --follow asks again and again
	return func(node *api.Client, ctx context.Context, volume string) ([]api.Event, error) {
		events, err := node.ClusterEvents(ctx, volume)
		events.Unreachable = slices.DeleteFunc(events.Unreachable, func(n api.UnreachableNode) bool { return warned[n.Node] })
		for _, n := range events.Unreachable {
			warned[n.Node] = true
		}
		return ItemsOf(c, events), err
	}
}
