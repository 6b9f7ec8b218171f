package volumecmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func volumeHistoryCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "history NAME", Short: "Show the times to which a volume can be restored, their cost and the write rate", Args: cobra.ExactArgs(1),
		Long: `Show the window of a volume's history, its granularity, its cost, and the writes and snapshots in it.
"volume set --history" turns history on. "volume revert", "clone" and "export" take a past state with --at.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			t, err := node.VolumeTimeline(ctx, args[0])
			if err != nil {
				return err
			}
			snapshots, err := node.Snapshots(ctx, args[0])
			if err != nil {
				return err
			}
			return c.Print(t, func(w io.Writer) { printTimeline(w, t, snapshots) })
		}),
	}
	var source cmdshared.BucketSource
	cmdshared.OrFromBucket(c, cmd, &source, func(ctx context.Context, args []string) error { return printStoredHistory(ctx, c, &source, args[0]) })
	return cmd
}

func printTimeline(w io.Writer, t api.Timeline, snapshots []api.Snapshot) {
	if t.Window.Seconds == 0 {
		fmt.Fprintf(w, "Volume %s keeps no history. To turn it on: isergate volume set %[1]s --history 24h\n", t.Volume)
		return
	}
	view.Row(w, "Window", view.WindowOf(t.Window))
	view.Row(w, "Granularity", view.FormatSeconds(t.GranularitySeconds)+" or finer (the recovery point)")
	for _, g := range t.Gaps {
		end := "now"
		if !g.To.IsZero() {
			end = view.When(&g.To)
		}
		view.Row(w, "Gap", fmt.Sprintf("%s to %s: %s", view.When(&g.From), end, g.Reason))
	}
	if len(t.Writes) == 0 {
		return
	}
	view.Row(w, "Log", fmt.Sprintf("%s in %s", view.Size(t.LogBytes), units.Count(t.LogObjects, "object")))
	cost := fmt.Sprintf("%s kept only for history, %.2f %s a month; ", view.Size(t.KeptBytes), t.MonthlyCost, t.Currency)
	if t.Measured.IsZero() {
		view.Row(w, "Cost", "about "+cost+"not measured yet")
	} else {
		view.Row(w, "Cost", cost+"measured "+view.When(&t.Measured))
	}
	if t.CostNote != "" {
		view.Row(w, "", t.CostNote)
	}
	fmt.Fprintln(w)
	printWrites(w, t, snapshots)
}

// printWrites prints a bar chart of up to 24 rows.
func printWrites(w io.Writer, t api.Timeline, snapshots []api.Snapshot) {
	const rows, barWidth = 24, 30
	perRow := (len(t.Writes) + rows - 1) / rows
	width := time.Duration(float64(perRow) * t.IntervalSeconds * float64(time.Second))
	var sums []api.WriteInterval
	peak := int64(1)
	for chunk := range slices.Chunk(t.Writes, perRow) {
		sum := api.WriteInterval{Start: chunk[0].Start}
		for _, x := range chunk {
			sum.Bytes += x.Bytes
		}
		sums, peak = append(sums, sum), max(peak, sum.Bytes)
	}
	view.Row(w, "FROM", "WRITTEN", "RATE", "", "SNAPSHOTS")
	for _, x := range sums {
		var names []string
		for _, s := range snapshots {
			if !s.Deleted && !s.Created.Before(x.Start) && s.Created.Sub(x.Start) < width {
				names = append(names, s.Name)
			}
		}
		if len(names) > 2 {
			names = []string{names[0], fmt.Sprintf("and %d more", len(names)-1)}
		}
		bar := strings.Repeat("#", int((x.Bytes*barWidth+peak-1)/peak))
		view.Row(w, view.When(&x.Start), view.Size(x.Bytes), view.Size(int64(float64(x.Bytes)/width.Seconds()))+"/s", bar, view.Dash(strings.Join(names, ", ")))
	}
	if t.Sampled {
		fmt.Fprintln(w, "The amounts are estimated from a sample of the objects.")
	}
}
