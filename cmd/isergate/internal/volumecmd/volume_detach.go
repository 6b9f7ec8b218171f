package volumecmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func volumeDetachCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "detach NAME {HOST | --all}", Short: "End a host's access to a volume, even while it is writing", Args: cobra.RangeArgs(1, 2),
		Long: `End a host's access to a volume. Its commands in flight are aborted, and it cannot write once the command
has succeeded. If the host is running, unmount the disk and remove the device there first. LUNs that
were made with "isergate lun map" are not affected.`,
	}
	all := cmd.Flags().Bool("all", false, "detach the volume from all hosts")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) (err error) {
		var done api.Detached
		switch {
		case *all == (len(args) == 2):
			return api.Errorf(api.CodeInvalid, "give either a host or --all")
		case *all:
			done, err = node.DetachAll(ctx, args[0])
		default:
			done, err = node.DetachVolume(ctx, args[0], args[1])
		}
		if err != nil {
			return err
		}
		return c.Print(done, func(w io.Writer) {
			for _, a := range done.Removed {
				fmt.Fprintf(w, "Volume %s detached from %s.\n", args[0], view.HostOf(a.HostName, a.Host))
			}
			for _, a := range done.Removed {
				if a.HostName != "" {
					cmdshared.PrintSteps(ctx, w, node, args[0], api.ChangeDetach, a.HostName)
				}
			}
			if len(done.Removed) == 0 {
				fmt.Fprintln(w, `There was no such attachment: see "isergate host list".`)
			}
		})
	})
	return cmd
}
