package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

func shortID(node string) string { return fmt.Sprintf("%.8s", node) }

// nodeNames returns a function that names nodes by their IDs. It asks for the names when it is first
// called, and uses the short ID of a node that has none.
func nodeNames(ctx context.Context, node *api.Client) func(id string) string {
	names := sync.OnceValue(func() map[string]string {
		all := map[string]string{}
		s, _ := node.Status(ctx)
		all[s.Node] = s.Name
		cluster, _ := node.Cluster(ctx)
		for _, n := range cluster.Nodes {
			all[n.ID] = n.Name
		}
		return all
	})
	return func(id string) string { return cmp.Or(names()[id], shortID(id)) }
}

// condition is the state of a node, in the words that every list uses.
func condition(n api.ClusterNode) string {
	switch {
	case n.DownSince != nil:
		return n.Condition + " since " + when(n.DownSince)
	case n.Condition == "" && !n.Alive: // an older release does not say
		return api.NodeDown
	case n.Unfit != nil:
		return fmt.Sprintf("%s (unfit: %s)", n.Condition, n.Unfit.Cause)
	}
	return cmp.Or(n.Condition, n.State)
}

// serves is the number of volumes that a node serves. A node that is out of service may still own some.
func serves(n api.ClusterNode) any {
	switch n.Condition {
	case api.NodeNoQuorum:
		return 0
	case api.NodeDown, api.NodeUnknown:
		return "-"
	}
	return n.Owns - n.OwnsTrash
}

// nodeName marks the node that was asked.
func nodeName(n api.ClusterNode) string {
	if n.Self {
		return cmp.Or(n.Name, shortID(n.ID)) + " *"
	}
	return cmp.Or(n.Name, shortID(n.ID))
}

// itemsOf returns the items of all nodes, and warns of each node that did not answer.
func itemsOf[T any](c *cli, g api.Gathered[T]) []T {
	for _, n := range g.Unreachable {
		c.warn("node %s is unreachable, so the list is incomplete: %s", c.nameOf(n.Node), n.Error)
	}
	return g.Items
}

// gathered applies itemsOf to the reply of a request.
func gathered[T any](c *cli, ask func(*api.Client, context.Context) (api.Gathered[T], error)) func(*api.Client, context.Context) ([]T, error) {
	return func(node *api.Client, ctx context.Context) ([]T, error) {
		all, err := ask(node, ctx)
		return itemsOf(c, all), err
	}
}

func (c *cli) clusterStatus() *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the status of every node", Args: cobra.NoArgs,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			o, err := node.Overview(ctx)
			if err != nil {
				return err
			}
			if c.explainsQuorum = o.Incomplete; o.Incomplete {
				c.warn(`the list is incomplete until this node is part of a quorum: see "isergate cluster list"`)
			}
			return c.print(o, func(w io.Writer) {
				printNodes(w, o.Nodes, o.Survives)
				if o.Verdict != "" {
					fmt.Fprintln(w)
					printProblems(w, slices.DeleteFunc(o.Problems, func(p api.Problem) bool { return p.Dismissed }), false)
				}
			})
		}),
	}
}

func printNodes(w io.Writer, nodes []api.NodeOverview, survives *api.ClusterSurvival) {
	row(w, "NODE", "ADDRESS", "STATE", "VERSION", "SERVES", "DIRTY", "SESSIONS")
	for _, n := range nodes {
		if s := n.Status; s == nil {
			row(w, nodeName(n.ClusterNode), n.Address, condition(n.ClusterNode), "-", serves(n.ClusterNode), "-", "-")
		} else {
			row(w, nodeName(n.ClusterNode), dash(n.Address), condition(n.ClusterNode), s.Version, serves(n.ClusterNode), size(s.DirtyBytes), s.Sessions)
		}
	}
	if survives != nil {
		fmt.Fprintln(w, survives.Text)
	}
}

func (c *cli) clusterEvents() *cobra.Command {
	cmd := &cobra.Command{
		Use: "events [VOLUME]", Short: "List the events of all nodes, newest last", Args: cobra.MaximumNArgs(1),
	}
	return c.listsEvents(cmd, c.siteEvents(), func(e api.Event) string { return c.nameOf(e.Node) + "  " + eventLine(e) })
}

// siteEvents returns a function that fetches the events of all nodes, and warns of each unreachable one once.
func (c *cli) siteEvents() func(*api.Client, context.Context, string) ([]api.Event, error) {
	warned := map[string]bool{} // --follow asks again and again
	return func(node *api.Client, ctx context.Context, volume string) ([]api.Event, error) {
		events, err := node.ClusterEvents(ctx, volume)
		events.Unreachable = slices.DeleteFunc(events.Unreachable, func(n api.UnreachableNode) bool { return warned[n.Node] })
		for _, n := range events.Unreachable {
			warned[n.Node] = true
		}
		return itemsOf(c, events), err
	}
}

func (c *cli) clusterSessions() *cobra.Command {
	return &cobra.Command{
		Use: "sessions", Short: "List the sessions of all nodes", Args: cobra.NoArgs,
		RunE: shows(c, gathered(c, (*api.Client).ClusterSessions), func(w io.Writer, sessions []api.Session) {
			row(w, "NODE", "HOST", "TARGET", "TRANSPORT", "COMMANDS", "FROM", "RDMA")
			for _, s := range sessions {
				row(w, c.nameOf(s.Node), hostOf(s.HostName, s.Initiator), cmp.Or(s.Target, "(discovery)"), s.Transport, s.Commands, list(s.Connections), rdmaPath(s.Provider, s.Device, s.Link))
			}
		}),
	}
}

func (c *cli) operations() *cobra.Command {
	return &cobra.Command{
		Use: "operations", Short: "Show the progress of restores, prefetches, verifications and drains", Args: cobra.NoArgs,
		RunE: shows(c, gathered(c, (*api.Client).Operations), c.printOperations),
	}
}

func (c *cli) printOperations(w io.Writer, all []api.Operation) {
	row(w, "KIND", "NODE", "VOLUME", "STATE", "PROGRESS", "ERROR")
	for _, op := range all {
		row(w, op.Kind, c.nameOf(op.Node), dash(op.Volume), op.State, progressOf(op), dash(op.Error))
	}
}

func progressOf(op api.Operation) string {
	switch {
	case op.Unit != "bytes":
		return fmt.Sprintf("%d of %d %s", op.Done, op.Total, op.Unit)
	case op.Total == 0:
		return size(op.Done)
	}
	return fmt.Sprintf("%s of %s (%d%%)", size(op.Done), size(op.Total), 100*op.Done/op.Total)
}
