package clustercmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/api"
)

func clusterInitCommand(c *cli.Env) *cobra.Command {
	begin := &cobra.Command{
		Use: "init", Short: "Create a cluster with this gateway as its first node, keeping its volumes", Args: cobra.NoArgs,
		RunE: enters(c, "Cluster created. For each additional node, run: isergate cluster token --keys", func(ctx context.Context, node *api.Client, _ []string) error { return node.InitCluster(ctx) }),
	}
	unlessMember(c, begin)
	return begin
}

// unlessMember gives "cluster init" the flag.
func unlessMember(c *cli.Env, cmd *cobra.Command) {
	repeat, create := cmd.Flags().Bool(cmdshared.IfNotExists, false, "succeed without a change if this node is in a cluster"), cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		var member bool
		if *repeat {
			err = c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
				s, err := node.Cluster(ctx)
				if member = s.Member && s.Health != "removed" && s.Health != "refused"; err != nil || !member {
					return err
				}
				return cmdshared.PrintUnchanged(c, s, "This node is already in a cluster.")
			})(cmd, args)
		}
		if err != nil || member {
			return err
		}
		return create(cmd, args)
	}
}
