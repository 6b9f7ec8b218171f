package hostcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/api"
)

func hostAddCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "add HOST INITIATOR", Short: "Give a host a name", Args: cobra.ExactArgs(2),
		Long: `Give a host a name, which the host and volume commands accept in place of its initiator name. On Linux,
INITIATOR is in /etc/iscsi/initiatorname.iscsi. The host has no access until a volume is attached to it.

` + kindsHelp,
	}
	rename := cmd.Flags().Bool("rename", false, "replace the name that this initiator already has")
	transport := cmd.Flags().String("transport", "", "`TRANSPORT` that the host is meant to use: iser or tcp")
	kind := cmd.Flags().String("kind", "", "`KIND` of host, which decides its commands and steps")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		initiator := strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(args[1]), "InitiatorName="))
		if cli.HasPastedSpace(args[1]) {
			c.Note("the space is left out: if it is part of the initiator name, write it as %%20")
		}
		before, _ := node.Hosts(ctx) // only for the wording
		h, err := node.AddHost(ctx, args[0], api.AddHost{Initiator: initiator, Rename: *rename, Transport: *transport, Kind: *kind})
		if err != nil {
			return err
		}
		if slices.ContainsFunc(before, func(old api.Host) bool { return old.Name == h.Name }) {
			return cmdshared.PrintUnchanged(c, h, "Host %s is already %s.", h.Name, h.Initiator)
		}
		return c.Print(h, func(w io.Writer) {
			fmt.Fprintf(w, "Host %s is %s.\n", h.Name, h.Initiator)
			if len(h.Volumes) == 0 {
				fmt.Fprintf(w, "To give it a disk: isergate volume create NAME --size SIZE --host %s\n", h.Name)
			} else if *transport != "" {
				printTransportStep(w, h)
			}
		})
	})
	return cmd
}
