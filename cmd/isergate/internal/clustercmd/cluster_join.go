package clustercmd

import (
	"context"
	"os"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/interrupt"
)

func clusterJoinCommand(c *cli.Env) *cobra.Command {
	var replace string
	join := &cobra.Command{
		Use: "join TOKEN|-", Short: `Rejoin with a node that is already configured; a new one uses "init --join"`, Args: cobra.ExactArgs(1),
		Long: `Join the cluster that issued the token, with a node that already has the site's bucket and keys, as after
"isergate cluster leave". "-" reads the token from standard input. For a new machine, use "isergate init --join".`,
		RunE: enters(c, "This node has joined.", func(ctx context.Context, node *api.Client, args []string) error {
			token := args[0]
			if token == "-" {
				text, err := interrupt.ReadAll(os.Stdin, 1<<20)
				if err != nil {
					return err
				}
				token = string(text)
			}
			return node.JoinCluster(ctx, api.JoinCluster{Token: cli.CleanToken([]byte(token)), Replace: replace})
		}),
	}
	join.Flags().StringVar(&replace, "replace", "", "drain and remove this dead `NODE`; the usual way is \"isergate init --join --replace\"")
	return join
}
