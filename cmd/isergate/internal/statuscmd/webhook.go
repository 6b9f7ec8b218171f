package statuscmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func WebhookCommand(c *cli.Env) *cobra.Command {
	return cli.Group("webhook", "Test the notification of problems", &cobra.Command{
		Use: "test", Short: "Send a test message from this node to its webhook", Args: cobra.NoArgs,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			if err := node.TestWebhook(ctx); err != nil {
				return err
			}
			return c.Done("The webhook has accepted the test message.")
		}),
	})
}
