package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

func (c *cli) dashboard() *cobra.Command {
	return &cobra.Command{
		Use: "dashboard", Short: "Print a login link for the dashboard", Args: cobra.NoArgs,
		Long: `Print a link that logs one browser in to this node's dashboard as an admin. The link works once,
within 15 minutes. The command needs the node's unix socket; elsewhere, log in with an API token.`,
		RunE: shows(c, (*api.Client).NewDashboardLink, func(w io.Writer, link api.DashboardLink) { fmt.Fprintln(w, link.URL) }),
	}
}

// announceDashboard prints a login link for a trial node that has just started.
func (c *cli) announceDashboard(ctx context.Context, socket string) {
	var link api.DashboardLink
	node, err := api.NewClient(socket, api.ClientOptions{})
	if err == nil {
		defer node.Close()
		link, err = node.NewDashboardLink(ctx)
	}
	if err != nil {
		c.warn("cannot create a login link for the dashboard: %w", err)
		return
	}
	fmt.Fprintf(c.stdout, "\nDashboard: %s\nThe link works once; the \"dashboard\" command prints another.\n", link.URL)
}
