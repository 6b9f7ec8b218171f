package hostcmd

import (
	"cmp"
	"context"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func SessionCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List the sessions of all nodes", Args: cobra.NoArgs}
	local := cmdshared.LocalFlag(c, cmd)
	fetch := func(node *api.Client, ctx context.Context) ([]api.Session, error) {
		if local() {
			return node.Sessions(ctx)
		}
		return siteSessions(ctx, c, node)
	}
	cmd.RunE = cli.Shows(c, fetch, func(w io.Writer, sessions []api.Session) {
		view.Row(w, "HOST", "TARGET", "ISID", "TSIH", "TRANSPORT", "COMMANDS", "FROM", "RDMA", "NODE")
		for _, s := range sessions {
			target := s.Target
			if s.Discovery {
				target = "(discovery)"
			}
			view.Row(w, view.HostOf(s.HostName, s.Initiator), target, s.ISID, s.TSIH, s.Transport, s.Commands, view.List(s.Connections),
				view.RDMAPath(s.Provider, s.Device, s.Link), view.Dash(c.NameOf(s.Node)))
		}
	})
	return cli.Group("session", "Inspect initiator sessions", refusedLoginsCommand(c), cmd)
}

// siteSessions lists the sessions of all nodes, in the order in which one node lists its own.
func siteSessions(ctx context.Context, c *cli.Env, node *api.Client) ([]api.Session, error) {
	all, err := node.ClusterSessions(ctx)
	if cli.LacksRoute(err) {
		return node.Sessions(ctx)
	}
	slices.SortStableFunc(all.Items, func(a, b api.Session) int {
		return cmp.Or(cmp.Compare(a.Target, b.Target), cmp.Compare(a.Initiator+a.ISID, b.Initiator+b.ISID))
	})
	return cmdshared.ItemsOf(c, all), err
}

// countSessions replaces one node's counts of the targets' sessions with those of the site. JSON
// keeps the released meaning.
func countSessions(ctx context.Context, c *cli.Env, node *api.Client, targets []api.Target) {
	if c.Output == "json" {
		return
	}
	sessions, err := siteSessions(ctx, c, node)
	if err != nil {
		c.Warn("only one node's sessions are counted: %v", err)
		return
	}
	counts := map[string]int{}
	for _, s := range sessions {
		counts[s.Target]++
	}
	for i := range targets {
		targets[i].Sessions = counts[targets[i].Name]
	}
}
