package clustercmd

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func UpgradeCommand(c *cli.Env) *cobra.Command {
	return cli.Group("upgrade", "Check and finalize an upgrade", &cobra.Command{
		Use: "status", Short: "Show the format level and what each node supports", Args: cobra.NoArgs,
		RunE: cli.Shows(c, (*api.Client).Upgrade, func(w io.Writer, u api.Upgrade) { printUpgrade(c, w, u) }),
	}, &cobra.Command{
		Use: "finalize", Short: "Enable the new storage format; this rules out a downgrade", Args: cobra.NoArgs,
		Long: `Raise the format level. This enables the features that need a new stored format; the
compatibility page of the manual lists them. It cannot be undone: older versions can no longer open
the data directories or join the cluster, and may be unable to restore from the bucket.

In a cluster, run it once, on any node. Every member must have run this version, including members
that are offline now.`,
		RunE: cli.Shows(c, (*api.Client).FinalizeUpgrade, func(w io.Writer, u api.Upgrade) { printUpgrade(c, w, u) }),
	})
}

func printUpgrade(c *cli.Env, w io.Writer, u api.Upgrade) {
	view.Row(w, "NODE", "ADDRESS", "ONLINE", "SUPPORTS LEVEL")
	for _, n := range u.Nodes {
		view.Row(w, c.NameOf(n.ID), view.Dash(n.Address), view.Yes(n.Online), n.Supported)
	}
	if u.Finalized {
		fmt.Fprintf(w, "Format level %d: the upgrade is finalized.\n", u.Level)
		return
	}
	waiting := "some features are"
	if u.Level < volumelog.Format3 {
		waiting = "garbage collection is"
	}
	fmt.Fprintf(w, "Format level %d: a downgrade is possible, and %s waiting.\n", u.Level, waiting)
	if u.Ready {
		fmt.Fprintf(w, "All nodes support level %d. Run \"isergate upgrade finalize\" to enable it.\n", u.Supported)
	} else {
		fmt.Fprintf(w, "Upgrade or remove the nodes below level %d, then run \"isergate upgrade finalize\".\n", u.Supported)
	}
}
