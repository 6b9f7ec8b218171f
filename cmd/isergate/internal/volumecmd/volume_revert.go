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

func volumeRevertCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "revert VOLUME[@SNAPSHOT]", Short: "Return a volume to a past time or a snapshot, with an undo", Args: cobra.RangeArgs(1, 2),
		Long: `Return a volume to a past time with --at, or to a snapshot. It keeps its name, size, hosts, labels,
protection and schedules. A snapshot of the replaced content is taken first, and the command prints
how to return to it. If the command is interrupted, repeat it.

It is refused while a host is logged in to a target of the volume. The command then prints the steps
that take this disk from its hosts and give it back. Their other disks stay in use.

` + cmdshared.AtHelp,
	}
	at := cmdshared.AddAtFlag(cmd)
	ignoreOffline := cmd.Flags().Bool("ignore-offline", false, "proceed although a node is offline; first check that no host has the disk mounted")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		volume, to, err := cmdshared.EarlierState(ctx, node, at, args)
		if err != nil {
			return err
		}
		stop := cmdshared.VolumeProgress(ctx, c, node, "revert", volume)
		done, err := node.RevertVolume(ctx, volume, api.RevertVolume{At: to.At, Snapshot: to.Snapshot, IgnoreOffline: *ignoreOffline})
		stop()
		if api.ReasonOf(err) == api.ReasonVolumeInUse {
			return withRevertSteps(ctx, node, err, volume, to, *ignoreOffline)
		} else if err != nil {
			return err
		}
		return c.Print(done, func(w io.Writer) { printReverted(w, done, to.Snapshot) })
	})
	return cmd
}

func printReverted(w io.Writer, r api.Reverted, snapshot string) {
	name, state := r.Volume.Name, "its state as of "+view.Exactly(r.AsOf)
	if snapshot != "" {
		state = "the content of snapshot " + snapshot
	}
	if r.Unchanged {
		fmt.Fprintf(w, "Volume %s already has %s.\n", name, state)
	} else {
		fmt.Fprintf(w, "Volume %s now has %s.\n", name, state)
	}
	if r.Undo != "" {
		fmt.Fprintf(w, "To undo the revert:  isergate volume revert %s@%s\nTo free that space:  isergate snapshot delete %[1]s@%[2]s\n", name, r.Undo)
	}
	fmt.Fprintln(w, "A host that still has the disk mounted must unmount it, and a guest that still runs must be shut down.\n"+
		"The gateway cannot always keep their old cache from the disk.")
	if hosts := namedHosts(r.Volume); hosts != nil {
		fmt.Fprintf(w, "To use the disk again, run this and then mount it:\n%s", connectCommands(hosts...))
	}
}
