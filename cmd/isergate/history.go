package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

const atHelp = `TIME is "2026-12-26 13:05:30" or 13:05 in the local zone, RFC 3339, or an age such as "10m ago".
The state is the last one uploaded up to TIME, and is crash-consistent. See "isergate volume history".`

// historyFlag is a duration that also takes "off".
type historyFlag struct{ *durationFlag }

func (f historyFlag) Set(text string) error {
	if strings.EqualFold(text, "off") {
		text = "0"
	}
	return f.durationFlag.Set(text)
}

// atFlag is a time in a volume's history.
type atFlag struct {
	text  string
	given bool
}

func addAtFlag(cmd *cobra.Command) *atFlag {
	f := new(atFlag)
	cmd.Flags().Var(f, "at", "use the state at this time in the volume's history")
	return f
}

func (f *atFlag) String() string { return f.text }
func (*atFlag) Type() string     { return "TIME" }

func (f *atFlag) Set(text string) error {
	f.text, f.given = text, true
	_, err := units.ParseTime(text, time.Now())
	return err
}

// in returns the time, or nil if the flag was not given. An age counts back from the clock of the
// volume's owner, which dates the writes.
func (f *atFlag) in(v api.Volume) (*time.Time, error) {
	if !f.given {
		return nil, nil
	}
	now := time.Now()
	if !v.History.End.IsZero() {
		now = v.History.End.Local()
	}
	at, err := units.ParseTime(f.text, now)
	return &at, err
}

// exactly prints a time so that --at selects the same state with it.
func exactly(t time.Time) string { return t.Local().Format(time.RFC3339Nano) }

func windowOf(h api.HistoryWindow) string {
	text := formatSeconds(h.Seconds) + "; reaches back to " + when(new(h.Start.Add(time.Second-1)))
	if h.Start.IsZero() {
		text = formatSeconds(h.Seconds) + "; not in the bucket yet"
	}
	if !h.NextAt.IsZero() {
		text += "; a token has it shortened to " + formatSeconds(h.NextSeconds) + " at " + when(&h.NextAt)
	}
	if h.Gaps > 0 {
		text += "; " + units.Count(h.Gaps, "gap")
	}
	if h.ClockStepped {
		text += "; the clock was stepped, so some times are out of order"
	}
	return text
}

func printHistorySet(w io.Writer, v api.Volume) {
	if v.History.Seconds == 0 {
		fmt.Fprintln(w, "History is off.")
		return
	}
	fmt.Fprintf(w, "It keeps a history of %s: see \"isergate volume history %s\".\n", formatSeconds(v.History.Seconds), v.Name)
	if !v.History.NextAt.IsZero() {
		fmt.Fprintf(w, "Because of deletion_delay, the shorter window takes effect only at %s.\n", when(&v.History.NextAt))
	}
}

func (c *cli) volumeHistory() *cobra.Command {
	cmd := &cobra.Command{
		Use: "history NAME", Short: "Show the times to which a volume can be restored, their cost and the write rate", Args: cobra.ExactArgs(1),
		Long: `Show the window of a volume's history, its granularity, its cost, and the writes and snapshots in it.
"volume set --history" turns history on. "volume revert", "clone" and "export" take a past state with --at.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			t, err := node.VolumeTimeline(ctx, args[0])
			if err != nil {
				return err
			}
			snapshots, err := node.Snapshots(ctx, args[0])
			if err != nil {
				return err
			}
			return c.print(t, func(w io.Writer) { printTimeline(w, t, snapshots) })
		}),
	}
	var source bucketSource
	c.orFromBucket(cmd, &source, func(ctx context.Context, args []string) error { return c.printStoredHistory(ctx, &source, args[0]) })
	return cmd
}

func printTimeline(w io.Writer, t api.Timeline, snapshots []api.Snapshot) {
	if t.Window.Seconds == 0 {
		fmt.Fprintf(w, "Volume %s keeps no history. To turn it on: isergate volume set %[1]s --history 24h\n", t.Volume)
		return
	}
	row(w, "Window", windowOf(t.Window))
	row(w, "Granularity", formatSeconds(t.GranularitySeconds)+" or finer (the recovery point)")
	for _, g := range t.Gaps {
		end := "now"
		if !g.To.IsZero() {
			end = when(&g.To)
		}
		row(w, "Gap", fmt.Sprintf("%s to %s: %s", when(&g.From), end, g.Reason))
	}
	if len(t.Writes) == 0 {
		return
	}
	row(w, "Log", fmt.Sprintf("%s in %s", size(t.LogBytes), units.Count(t.LogObjects, "object")))
	cost := fmt.Sprintf("%s kept only for history, %.2f %s a month; ", size(t.KeptBytes), t.MonthlyCost, t.Currency)
	if t.Measured.IsZero() {
		row(w, "Cost", "about "+cost+"not measured yet")
	} else {
		row(w, "Cost", cost+"measured "+when(&t.Measured))
	}
	if t.CostNote != "" {
		row(w, "", t.CostNote)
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
	row(w, "FROM", "WRITTEN", "RATE", "", "SNAPSHOTS")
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
		row(w, when(&x.Start), size(x.Bytes), size(int64(float64(x.Bytes)/width.Seconds()))+"/s", bar, dash(strings.Join(names, ", ")))
	}
	if t.Sampled {
		fmt.Fprintln(w, "The amounts are estimated from a sample of the objects.")
	}
}

// printBucketHistory adds a table of the windows in a bucket, if it has any.
func printBucketHistory(w io.Writer, volumes []api.BucketVolume) {
	header := "\nVOLUME\tHISTORY\n"
	for _, v := range volumes {
		if v.History.Seconds > 0 {
			row(w, header+v.Name, windowOf(v.History))
			header = ""
		}
	}
}
