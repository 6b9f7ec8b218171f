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

func hostConnectCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "connect HOST", Short: "Print the script that connects a host to its volumes", Args: cobra.ExactArgs(1),
		Long: `Print the script that connects a host to its attached volumes. It contains the host's CHAP secret.

The default is for Linux with open-iscsi and multipath-tools. It sets up multipath and a udev rule, and
logs in to every node now and at each boot, for as long as that takes. It adds new disks, grows resized
ones, removes detached ones, and prints each disk's device. It fails if a disk has no working path.
It formats nothing, and refuses to run on another host. Run it again after any such change, and after
adding or removing a node.

The script uses the host's transport, which --transport sets, and moves a connected host to it one path
at a time. "--for linux-iser" means "--transport iser". The other kinds use TCP.`,
	}
	kind := cmd.Flags().String("for", "multipath", "`KIND` of host: "+strings.Join(api.ConnectKinds(), ", "))
	transport := cmd.Flags().String("transport", "", "store this `TRANSPORT` for the host, and use it: iser or tcp")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		script, err := node.ConnectHost(ctx, args[0], api.ConnectHost{Kind: *kind, Transport: *transport})
		if err != nil {
			return err
		}
		if script.Warning != "" {
			c.Warn("%s", script.Warning)
		}
		return c.Print(script, func(w io.Writer) { fmt.Fprint(c.Stdout, script.Text) }) // a table would expand tabs
	})
	return cmd
}
