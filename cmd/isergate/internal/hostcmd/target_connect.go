package hostcmd

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func targetConnectCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "connect IQN", Short: "Print the commands that attach a target to a host", Args: cobra.ExactArgs(1)}
	kind := cmd.Flags().String("for", api.ConnectKinds()[0], "`KIND` of host: "+strings.Join(api.ConnectKinds(), ", "))
	initiator := cmd.Flags().String("initiator", "", "initiator `NAME` of the host (default: the first ACL entry)")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		how, err := node.Connect(ctx, args[0], *kind, *initiator)
		if err != nil {
			return err
		}
		return c.Print(how, func(w io.Writer) { fmt.Fprint(w, how.Text) })
	})
	return cmd
}
