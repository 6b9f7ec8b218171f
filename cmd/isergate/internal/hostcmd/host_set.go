package hostcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func hostSetCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "set HOST [--transport TRANSPORT] [--kind KIND]", Short: "State a host's kind, or whether it is meant to use iSER or TCP", Args: cobra.ExactArgs(1),
		Long: `State the transport that a host is meant to use. A path on the other one then opens a problem. The host's
sessions stay as they are until you run the script of "isergate host connect" there.

` + kindsHelp,
	}
	transport := cmd.Flags().String("transport", "", "`TRANSPORT` of the host: iser, tcp, or "+api.NoTransport+" to state none")
	kind := cmd.Flags().String("kind", "", "`KIND` of the host, or "+api.NoKind+" to state none")
	cmd.MarkFlagsOneRequired("transport", "kind")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		h, err := node.ChangeHost(ctx, args[0], api.ChangeHost{Transport: *transport, Kind: *kind})
		if err != nil {
			return err
		}
		return c.Print(h, func(w io.Writer) {
			name := view.Printable(view.HostOf(h.Name, h.Initiator))
			if *kind != "" {
				fmt.Fprintf(w, "The kind of host %s is %s.\n", name, cmp.Or(h.Kind, "not set"))
			}
			if *transport == "" {
				return
			}
			if h.Transport == "" {
				fmt.Fprintf(w, "The transport of host %s is not set.\n", name)
				return
			}
			fmt.Fprintf(w, "Host %s is meant to use %s.\n", name, api.TransportName(h.Transport))
			printTransportStep(w, h)
		})
	})
	return cmd
}
