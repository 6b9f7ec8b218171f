// Package snapshotcmd has the command snapshot, with its schedules.
package snapshotcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/api"
)

func SnapshotCommand(c *cli.Env) *cobra.Command {
	group := cli.Group("snapshot", "Manage snapshots and their schedules",
		snapshotCreateCommand(c), snapshotListCommand(c), snapshotWaitCommand(c), snapshotLabelCommand(c),
		snapshotDeleteCommand(c), snapshotPruneCommand(c), snapshotDiffCommand(c), cmdshared.RollbackCommand(c),
		scheduleCommand(c))
	group.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 && (args[0] == "restore" || args[0] == "revert") {
			return fmt.Errorf(`unknown command %q: to return a volume to a snapshot, run "isergate volume revert VOLUME@SNAPSHOT"`, args[0])
		}
		return cli.OnlyGroup(cmd, args)
	}
	return group
}

// splitVolumes reads a list of volumes with commas between them.
func splitVolumes(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
}

func uploadTimeoutFlag(cmd *cobra.Command) *time.Duration {
	timeout := new(time.Duration)
	cmd.Flags().Var(cli.NewDuration(timeout, 0), "timeout", "stop waiting for the bucket after this long, with exit code 1; 0 is no limit")
	return timeout
}

// awaitSnapshots waits until the snapshots are in the bucket, and updates them.
func awaitSnapshots(ctx context.Context, c *cli.Env, node *api.Client, all []api.Snapshot, timeout time.Duration) (err error) {
	if timeout != 0 {
		var cancel context.CancelFunc
		ctx, cancel = cli.WithTimeout(ctx, timeout)
		defer cancel()
	}
	for i, s := range all {
		stop := cmdshared.VolumeProgress(ctx, c, node, "snapshot", s.VolumeUUID)
		all[i], err = node.WaitSnapshot(ctx, s.VolumeUUID, s.UUID)
		stop()
		if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			err = context.Cause(ctx)
		} else if err != nil && ctx.Err() != nil {
			err = errors.New("interrupted")
		}
		if err != nil {
			return fmt.Errorf("snapshot %s@%s was taken, but is not in the bucket yet: %w: see \"isergate volume show %[1]s\"", s.Volume, s.Name, err)
		} else if all[i].Damage != "" {
			return fmt.Errorf("snapshot %s@%s is damaged: %s: see \"isergate volume verify %[1]s\"", s.Volume, s.Name, all[i].Damage)
		}
	}
	return nil
}
