package volumecmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func volumeUnreserveCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "unreserve NAME", Short: "Clear a volume's stale persistent reservations", Args: cobra.ExactArgs(1),
		Long: `Clear a volume's persistent reservation and all registrations, for example after the holder was retired.
Connected initiators are notified and must register again: a running host cluster may stop using the volume.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			was, err := node.ClearReservations(ctx, args[0])
			if err != nil {
				return err
			}
			return c.Print(was, func(w io.Writer) {
				fmt.Fprintf(w, "Reservations of volume %s cleared. Removed: %s.\n", args[0], was)
			})
		}),
	}
}
