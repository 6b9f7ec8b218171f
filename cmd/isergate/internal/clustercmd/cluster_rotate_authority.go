package clustercmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func clusterRotateAuthorityCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "rotate-authority", Short: "Replace the cluster's certificate authority and all node certificates", Args: cobra.NoArgs,
		Long: `Replace the cluster's certificate authority and all node certificates, without interrupting service.

The old authority is dropped once every node has a new certificate, so a node that is down delays
completion until it returns or is removed. Join tokens issued earlier stop working.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			if err := node.RotateAuthority(ctx); err != nil {
				return err
			}
			return c.Done("Rotation started; \"isergate cluster list\" shows it until it is complete.")
		}),
	}
}
