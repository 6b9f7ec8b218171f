package recoverycmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func standbyFollowCommand(c *cli.Env) *cobra.Command {
	var r api.FollowSite
	cmd := &cobra.Command{
		Use: "follow URL", Short: "Become the standby of the site that publishes in a bucket", Args: cobra.ExactArgs(1),
		Long: `Keep the maps, the hot data and the configuration of another site ready for "isergate standby
promote". URL is that site's bucket, or a mirror of it. Following only reads the bucket.

At a former active site, the command also gives up the volumes and targets that the other site has
taken over. It changes nothing if a volume has writes here that the other site lacks.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			r.URL = args[0]
			reply, err := node.FollowSite(ctx, r)
			return printStandby(c, reply, err)
		}),
	}
	cmd.Flags().BoolVar(&r.SetAside, "set-aside", false, "give up diverged volumes too; their writes stay in their own bucket, or are saved in the data directory")
	return cmd
}
