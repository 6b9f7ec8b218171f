package clustercmd

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func clusterTokenCommand(c *cli.Env) *cobra.Command {
	var valid time.Duration
	var reusable, keys bool
	token := &cobra.Command{
		Use: "token", Short: "Print a join token", Args: cobra.NoArgs,
		Long: `Print a token that admits a node to this cluster.

With --keys, "isergate init --join" also fetches the site's settings, master keys and S3 keys with it.
Such a token works once, within 10 minutes, and only a node's own socket issues it.`,
	}
	token.RunE = c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
		r := api.NewToken{ValidSeconds: valid.Seconds(), Reusable: reusable, Keys: keys}
		if keys && !token.Flags().Changed("valid") {
			r.ValidSeconds = 0
		}
		t, err := node.NewToken(ctx, r)
		if err != nil {
			return err
		}
		return c.Print(t, func(w io.Writer) { fmt.Fprintln(w, t.Token) })
	})
	token.Flags().BoolVar(&keys, "keys", false, "for \"isergate init --join\": also hand out the site's settings and keys")
	token.Flags().Var(cli.NewDuration(&valid, time.Hour), "valid", "lifetime of the token")
	token.Flags().BoolVar(&reusable, "reusable", false, "allow any number of nodes to join with the token")
	return token
}
