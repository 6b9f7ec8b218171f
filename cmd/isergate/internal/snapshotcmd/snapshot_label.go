package snapshotcmd

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func snapshotLabelCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "label VOLUME@SNAPSHOT [KEY=VALUE | KEY-]...", Short: "Set or show a snapshot's labels and retention; KEY- removes a label", Args: cobra.MinimumNArgs(1),
	}
	retain := cmd.Flags().Bool("retain", false, retainUsage)
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		volume, name, err := cmdshared.SplitSnapshot(args[0])
		if err != nil {
			return err
		}
		labels, err := cmdshared.ParseLabelChanges(args[1:])
		if err != nil {
			return err
		}
		change := api.ChangeSnapshot{Set: labels.Set, Remove: labels.Remove, Retain: cli.IfGiven(cmd.Flags(), "retain", *retain)}
		var s api.Snapshot
		if len(args) == 1 && change.Retain == nil {
			s, err = node.Snapshot(ctx, volume, name)
		} else {
			s, err = node.ChangeSnapshot(ctx, volume, name, change)
		}
		if err != nil {
			return err
		}
		return c.Print(s, func(w io.Writer) {
			view.PrintLabels(w, s.Labels)
			view.Row(w, "Retained", view.Yes(s.Retain))
		})
	})
	return cmd
}

const retainUsage = "keep the volume from being purged while the snapshot exists"
