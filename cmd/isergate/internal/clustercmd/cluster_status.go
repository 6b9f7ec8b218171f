package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func clusterStatusCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the status of every node", Args: cobra.NoArgs,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			o, err := node.Overview(ctx)
			if err != nil {
				return err
			}
			if c.ExplainsQuorum = o.Incomplete; o.Incomplete {
				c.Warn(`the list is incomplete until this node is part of a quorum: see "isergate cluster list"`)
			}
			return c.Print(o, func(w io.Writer) {
				view.PrintNodes(w, o.Nodes, o.Survives)
				if o.Verdict != "" {
					fmt.Fprintln(w)
					view.PrintProblems(w, slices.DeleteFunc(o.Problems, func(p api.Problem) bool { return p.Dismissed }), false)
				}
			})
		}),
	}
}

func clusterEventsCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "events [VOLUME]", Short: "List the events of all nodes, newest last", Args: cobra.MaximumNArgs(1),
	}
	return cmdshared.ListsEvents(c, cmd, cmdshared.SiteEvents(c), func(e api.Event) string { return c.NameOf(e.Node) + "  " + view.EventLine(e) })
}

func clusterSessionsCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "sessions", Short: "List the sessions of all nodes", Args: cobra.NoArgs,
		RunE: cli.Shows(c, cmdshared.Gathered(c, (*api.Client).ClusterSessions), func(w io.Writer, sessions []api.Session) {
			view.Row(w, "NODE", "HOST", "TARGET", "TRANSPORT", "COMMANDS", "FROM", "RDMA")
			for _, s := range sessions {
				view.Row(w, c.NameOf(s.Node), view.HostOf(s.HostName, s.Initiator), cmp.Or(s.Target, "(discovery)"), s.Transport, s.Commands, view.List(s.Connections), view.RDMAPath(s.Provider, s.Device, s.Link))
			}
		}),
	}
}
