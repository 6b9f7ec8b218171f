package recoverycmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func standbyPublishCommand(c *cli.Env) *cobra.Command {
	var r api.PublishSite
	cmd := &cobra.Command{
		Use: "publish", Short: "Publish this site's configuration and progress for a standby", Args: cobra.NoArgs,
		Long: `Keep this site's configuration, upload progress and list of hot data current in its bucket and its
mirrors, for "isergate standby follow" at another site. The records are encrypted with the master
key. Without one, CHAP secrets are left out.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			reply, err := node.PublishSite(ctx, r)
			return printStandby(c, reply, err)
		}),
	}
	cmd.Flags().BoolVar(&r.Force, "force", false, "replace another site that has published in the bucket")
	return cmd
}
