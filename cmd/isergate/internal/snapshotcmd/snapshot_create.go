package snapshotcmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/api"
)

func snapshotCreateCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "create VOLUME[,VOLUME...] NAME", Short: "Take a snapshot of a volume, or of several at the same instant", Args: cobra.RangeArgs(1, 2),
		Long: `Take a crash-consistent snapshot, which holds every write acknowledged before the command. It works
while the bucket is unreachable, and is uploaded in order with the writes. Snapshots of several
volumes are consistent with each other.`,
	}
	wait := cmd.Flags().Bool("wait", false, "return when the snapshot is in the bucket, or with exit code 1 after this long")
	timeout := uploadTimeoutFlag(cmd)
	retain := cmd.Flags().Bool("retain", false, retainUsage)
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		volumes, name, err := cmdshared.SplitSnapshot(args...)
		if err != nil {
			return err
		}
		taken, err := node.CreateGroupSnapshot(ctx, api.CreateGroupSnapshot{Volumes: splitVolumes(volumes), Name: name, Retain: *retain})
		if err == nil && (*wait || *timeout != 0) {
			err = awaitSnapshots(ctx, c, node, taken, *timeout)
		}
		if err != nil {
			return err
		}
		return c.Print(taken, func(w io.Writer) {
			for _, s := range taken {
				fmt.Fprintf(w, "Snapshot %s@%s created, at level %s.\n", s.Volume, s.Name, s.Level)
			}
		})
	})
	return cmd
}
