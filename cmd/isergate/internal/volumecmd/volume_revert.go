package volumecmd

import (
	"context"
	"fmt"
	"io"
	"slices"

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

It is refused while a host is logged in to a target of the volume, except for QEMU guests that use other
disks. To leave a named host its other disks, unmount this one or shut its guest down, and add --released.
The command then waits until the volume has had no write for ten seconds, and fails if one arrives.

` + cmdshared.AtHelp,
	}
	at := cmdshared.AddAtFlag(cmd)
	ignoreOffline := cmd.Flags().Bool("ignore-offline", false, "proceed although a node is offline; first check that no host has the disk mounted")
	released := cmd.Flags().Bool("released", false, "the disk is unmounted, or its guest is shut off: its hosts may stay logged in")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		volume, to, err := cmdshared.EarlierState(ctx, node, at, args)
		if err != nil {
			return err
		}
		stop := cmdshared.VolumeProgress(ctx, c, node, "revert", volume)
		r := api.RevertVolume{At: to.At, Snapshot: to.Snapshot, IgnoreOffline: *ignoreOffline, Released: *released}
		done, err := node.RevertVolume(ctx, volume, r)
		stop()
		if api.ReasonOf(err) == api.ReasonVolumeInUse {
			return withReleaseSteps(ctx, node, err, volume, r)
		} else if err != nil {
			return err
		}
		return c.Print(done, func(w io.Writer) {
			printReverted(w, done, to.Snapshot)
			cmdshared.PrintSteps(ctx, w, node, done.Volume.UUID, api.ChangeRevert, "")
		})
	})
	return cmd
}

// withReleaseSteps adds to a refusal the steps that lead to the revert. They name the time exactly,
// because an age would move while the operator follows them.
func withReleaseSteps(ctx context.Context, node *api.Client, refusal error, volume string, r api.RevertVolume) error {
	steps, _ := node.HostSteps(ctx, volume, api.ChangeRelease, "") // the refusal has advice of its own
	if len(steps) == 0 {
		return refusal
	}
	command := "isergate volume revert " + volume + "@" + r.Snapshot
	if r.At != nil {
		command = "isergate volume revert " + volume + " --at " + view.Exactly(*r.At)
	}
	if slices.ContainsFunc(steps, func(s api.HostStep) bool { return s.Unverifiable }) {
		command += " --released"
	}
	if r.IgnoreOffline {
		command += " --ignore-offline"
	}
	steps = append(steps, api.HostStep{Text: "Then revert this disk alone.", Commands: command})
	return view.StepsError{Err: refusal, Steps: cmdshared.StepsText(steps)}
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
}
