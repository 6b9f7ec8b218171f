package snapshotcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/api"
)

func snapshotWaitCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "wait VOLUME@SNAPSHOT", Short: "Wait until a snapshot is in the bucket", Args: cobra.RangeArgs(1, 2)}
	timeout := uploadTimeoutFlag(cmd)
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		volume, name, err := cmdshared.SplitSnapshot(args...)
		if err != nil {
			return err
		}
		s, err := node.Snapshot(ctx, volume, name)
		if err == nil {
			err = awaitSnapshots(ctx, c, node, []api.Snapshot{s}, *timeout)
		}
		if err != nil {
			return err
		}
		return c.Done("Snapshot %s@%s is in the bucket.", s.Volume, s.Name)
	})
	return cmd
}
