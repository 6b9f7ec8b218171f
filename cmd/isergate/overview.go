package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

func shortID(node string) string { return fmt.Sprintf("%.8s", node) }

// itemsOf returns the items of all nodes, and warns of each node that did not answer.
func itemsOf[T any](c *cli, g api.Gathered[T]) []T {
	for _, n := range g.Unreachable {
		c.warn("node %s is unreachable, so the list is incomplete: %s", shortID(n.Node), n.Error)
	}
	return g.Items
}

func (c *cli) clusterStatus() *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the status of every node", Args: cobra.NoArgs,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			o, err := node.Overview(ctx)
			if err != nil {
				return err
			}
			if o.Incomplete {
				c.warn(`the list is incomplete until this node is part of a quorum: see "isergate cluster list"`)
			}
			return c.print(o, func(w io.Writer) {
				row(w, "NODE", "ADDRESS", "VERSION", "OWNS", "UNMET", "DIRTY", "SESSIONS", "STATE")
				for _, n := range o.Nodes {
					s := n.Status
					if s == nil {
						row(w, shortID(n.ID), n.Address, "-", n.Owns, "-", "-", "-", "UNREACHABLE: "+n.Error)
						continue
					}
					state := cmp.Or(s.Cluster, s.State)
					if s.Bucket.Since != nil || len(s.BucketUnreachable) > 0 {
						state += ", bucket unreachable"
					}
					row(w, shortID(n.ID), dash(n.Address), s.Version, n.Owns, len(s.ContractUnmet), size(s.DirtyBytes), s.Sessions, state)
				}
			})
		}),
	}
}

func (c *cli) clusterEvents() *cobra.Command {
	cmd := &cobra.Command{
		Use: "events [VOLUME]", Short: "List the events of all nodes, newest last", Args: cobra.MaximumNArgs(1),
	}
	warned := map[string]bool{} // --follow asks again and again
	return c.listsEvents(cmd, func(node *api.Client, ctx context.Context, volume string) ([]api.Event, error) {
		events, err := node.ClusterEvents(ctx, volume)
		events.Unreachable = slices.DeleteFunc(events.Unreachable, func(n api.UnreachableNode) bool { return warned[n.Node] })
		for _, n := range events.Unreachable {
			warned[n.Node] = true
		}
		return itemsOf(c, events), err
	}, func(e api.Event) string { return shortID(e.Node) + "  " + eventLine(e) })
}

func (c *cli) clusterSessions() *cobra.Command {
	return &cobra.Command{
		Use: "sessions", Short: "List the sessions of all nodes", Args: cobra.NoArgs,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			sessions, err := node.ClusterSessions(ctx)
			if err != nil {
				return err
			}
			return c.print(itemsOf(c, sessions), func(w io.Writer) {
				row(w, "NODE", "TARGET", "INITIATOR", "TRANSPORT", "COMMANDS", "FROM", "RDMA")
				for _, s := range sessions.Items {
					row(w, shortID(s.Node), cmp.Or(s.Target, "(discovery)"), s.Initiator, s.Transport, s.Commands, list(s.Connections), rdmaPath(s.Provider, s.Device, s.Link))
				}
			})
		}),
	}
}

func (c *cli) operations() *cobra.Command {
	return &cobra.Command{
		Use: "operations", Short: "Show the progress of restores, prefetches, verifications and drains", Args: cobra.NoArgs,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			all, err := node.Operations(ctx)
			if err != nil {
				return err
			}
			return c.print(itemsOf(c, all), func(w io.Writer) {
				row(w, "KIND", "NODE", "VOLUME", "STATE", "PROGRESS", "ERROR")
				for _, op := range all.Items {
					row(w, op.Kind, shortID(op.Node), dash(op.Volume), op.State, progressOf(op), dash(op.Error))
				}
			})
		}),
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
