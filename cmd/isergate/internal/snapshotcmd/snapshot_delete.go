package snapshotcmd

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func snapshotDeleteCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "delete VOLUME@SNAPSHOT", Short: "Delete a snapshot; its clones are not affected", Args: cobra.RangeArgs(1, 2),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			volume, name, err := cmdshared.SplitSnapshot(args...)
			if err != nil {
				return err
			}
			if err := node.DeleteSnapshot(ctx, volume, name); err != nil {
				return err
			}
			if kept := cmdshared.KeptCopy(ctx, node, "it"); kept != "" {
				return c.Done("Snapshot %s@%s deleted.%s", volume, name, kept)
			}
			left, _ := node.Snapshots(ctx, volume) // only for the hint
			for _, s := range slices.Backward(left) {
				if s.Deleted && (s.Name == name || s.UUID == name) {
					return c.Done("Snapshot %s@%s deleted. Its space stays in use until its clones are flattened or purged: %s.", volume, name, view.ShortList(s.Clones))
				}
			}
			return c.Done("Snapshot %s@%s deleted.", volume, name)
		}),
	}
}
