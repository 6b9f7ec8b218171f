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
	"github.com/isergate/isergate/gateway/units"
)

func volumeGCCommand(c *cli.Env) *cobra.Command {
	var r api.CollectVolume
	cmd := &cobra.Command{
		Use: "gc NAME", Short: "Collect a volume's garbage in the bucket now", Args: cobra.ExactArgs(1),
		Long: `Run a full cycle of garbage collection: upload dirty data, defragment, compact objects, write
checkpoints, and delete dead objects after the grace period. The volume stays online. Collection also
runs automatically. To free space at once, use --grace 0 --wait. That also works when the store is
full: it then frees space before the dirty data is uploaded.

Defragmenting takes extra space until it ends. If the store is nearly full, add --defragment off.`,
	}
	cmd.Flags().BoolVar(&r.DryRun, "dry-run", false, "estimate the result and change nothing")
	cmd.Flags().StringVar(&r.Defragment, "defragment", "", "`SCOPE`: unshared (the default), off, or all, even if snapshots keep the originals")
	grace := cli.SecondsFlag(cmd.Flags(), "grace", "how long dead objects are kept (default: gc.grace in the configuration)")
	cmd.Flags().BoolVar(&r.Wait, "wait", false, "wait for the cycle, though not for the grace period; after this long, stop it with exit code 1")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		r.GraceSeconds = grace()
		mistyped := r.GraceSeconds != nil && *r.GraceSeconds < 0 || !slices.Contains([]string{"", "unshared", "all", "off"}, r.Defragment)
		if !r.DryRun && !mistyped { // the gateway explains a mistake
			cmdshared.AnnounceVolume(ctx, c, node, args[0], "up to", func(v cmdshared.SizedVolume) int64 { return cmdshared.CollectedBytes(v.Volume, r.Defragment) })
		}
		stop := c.Follow(ctx, node, "collection", args[0])
		result, err := node.CollectVolume(ctx, args[0], r)
		stop()
		if err != nil {
			return err
		}
		return c.Print(result, func(w io.Writer) { printCollected(w, result) })
	})
	return cmd
}

func printCollected(w io.Writer, r api.Collected) {
	if !r.Finished {
		fmt.Fprintln(w, `Collection has started: see "isergate status".`)
		return
	}
	deleted, compacted, defragmented := "Deleted", "Compacted", "Defragmented"
	if r.DryRun {
		deleted, compacted, defragmented = "Would delete", "Would compact", "Would defragment"
	}
	if r.DefragmentedBytes > 0 || r.DryRun {
		view.Row(w, defragmented, view.Size(r.DefragmentedBytes))
	}
	view.Row(w, compacted, fmt.Sprintf("%s, rewriting %s", units.Count(r.CompactedObjects, "object"), view.Size(r.RelocatedBytes)))
	view.Row(w, deleted, fmt.Sprintf("%s, %s", units.Count(r.DeletedObjects, "object"), view.Size(r.DeletedBytes)))
	printUsage(w, r.Storage)
	if r.DryRun {
		fmt.Fprintln(w, "Defragmenting also rewrites data. The estimate omits the garbage that this leaves, and data that is not uploaded yet.")
	}
	if r.GraceSeconds > 0 && r.Storage.ReclaimableBytes > r.Storage.RetainedBytes {
		fmt.Fprintf(w, "Dead objects are kept for a grace period of %s; --grace 0 deletes them at once.\n", view.Duration(&r.GraceSeconds))
	}
}

func printUsage(w io.Writer, s api.VolumeStorage) {
	text := fmt.Sprintf("%s stored, %s live, %s reclaimable", view.Size(s.StoredBytes), view.Size(s.LiveBytes), view.Size(s.ReclaimableBytes))
	if s.RetainedBytes > 0 {
		text += fmt.Sprintf(" (%s held back by the bucket's retention)", view.Size(s.RetainedBytes))
	}
	if s.HistoryBytes > 0 {
		text += fmt.Sprintf(", %s kept for history", view.Size(s.HistoryBytes))
	}
	if s.PinnedBytes > s.HistoryBytes {
		text += fmt.Sprintf(", %s kept for snapshots and clones", view.Size(s.PinnedBytes-s.HistoryBytes))
	}
	if s.PinnedGarbageBytes > 0 && s.HistoryBytes == 0 {
		text += fmt.Sprintf(" (%s of it is garbage in their objects)", view.Size(s.PinnedGarbageBytes))
	}
	if text += "; measured " + view.When(&s.Measured); s.Measured.IsZero() {
		text = "not measured yet"
	}
	view.Row(w, "In the bucket", text)
	if s.Retention != "" {
		view.Row(w, "Bucket retention", s.Retention)
	}
	if s.Waiting != "" {
		view.Row(w, "Collection", s.Waiting)
	}
}
