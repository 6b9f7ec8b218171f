package main

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

const retainUsage = "keep the volume from being purged while the snapshot exists"

func (c *cli) snapshotLabel() *cobra.Command {
	cmd := &cobra.Command{
		Use: "label VOLUME@SNAPSHOT [KEY=VALUE | KEY-]...", Short: "Set or show a snapshot's labels and retention; KEY- removes a label", Args: cobra.MinimumNArgs(1),
	}
	retain := cmd.Flags().Bool("retain", false, retainUsage)
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		volume, name, err := splitSnapshot(args[0])
		if err != nil {
			return err
		}
		labels, err := parseLabelChanges(args[1:])
		if err != nil {
			return err
		}
		change := api.ChangeSnapshot{Set: labels.Set, Remove: labels.Remove, Retain: ifGiven(cmd.Flags(), "retain", *retain)}
		var s api.Snapshot
		if len(args) == 1 && change.Retain == nil {
			s, err = node.Snapshot(ctx, volume, name)
		} else {
			s, err = node.ChangeSnapshot(ctx, volume, name, change)
		}
		if err != nil {
			return err
		}
		return c.print(s, func(w io.Writer) {
			printLabels(w, s.Labels)
			row(w, "Retained", yes(s.Retain))
		})
	})
	return cmd
}
