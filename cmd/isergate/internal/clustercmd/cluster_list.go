package clustercmd

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func clusterListCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List the members with their IDs, zones, roles and portals", Args: cobra.NoArgs,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			s, err := node.Cluster(ctx)
			if err != nil {
				return err
			}
			c.ExplainsQuorum = s.Error != ""
			return c.Print(s, func(w io.Writer) { printCluster(w, s) })
		}),
	}
}
