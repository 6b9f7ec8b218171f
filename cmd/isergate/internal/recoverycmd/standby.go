package recoverycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func StandbyCommand(c *cli.Env) *cobra.Command {
	stop := &cobra.Command{
		Use: "stop", Short: "Stop publishing for a standby, or being one", Args: cobra.NoArgs,
		Long: `Stop publishing for a standby, or being one. A standby deletes its maps and cached data.
No volume and nothing in the bucket is changed.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			if err := node.StopStandby(ctx); err != nil {
				return err
			}
			return c.Done("This site neither publishes nor follows.")
		}),
	}
	return cli.Group("standby", "Keep a second site ready, and switch to it",
		standbyPublishCommand(c), standbyFollowCommand(c), standbyStatusCommand(c), standbyPromoteCommand(c), standbyHandoverCommand(c), stop)
}

func printPromotion(c *cli.Env, p api.Promoted, err error) error {
	if err != nil {
		return err
	}
	for _, text := range mergeWarnings(p.Warnings) {
		c.Warn("%s", text)
	}
	var failures []string
	for _, v := range p.Volumes {
		if v.Error != "" {
			failures = append(failures, "volume "+v.Name+": "+v.Error)
		}
	}
	for _, text := range mergeWarnings(failures) {
		c.Complain(errors.New(text))
	}
	err = c.Print(p, func(w io.Writer) { printPromoted(w, p) })
	if p.Failed > 0 {
		return fmt.Errorf("%d of %d volumes were not taken over: remove the cause and repeat the command", p.Failed, len(p.Volumes))
	}
	return err
}

var volumeWarning = regexp.MustCompile(`^volume ([^ :]+)([ :].*)$`)

// mergeWarnings joins the warnings that differ only in the name of their volume.
func mergeWarnings(all []string) (merged []string) {
	names := map[string][]string{}
	for _, text := range all {
		if m := volumeWarning.FindStringSubmatch(text); m != nil {
			names[m[2]] = append(names[m[2]], m[1])
		}
	}
	for _, text := range all {
		m := volumeWarning.FindStringSubmatch(text)
		if m == nil || len(names[m[2]]) == 1 {
			merged = append(merged, text)
		} else if same := names[m[2]]; same != nil {
			shown := slices.Sorted(slices.Values(same))
			if len(shown) > briefRows {
				shown = append(shown[:3], "...")
			}
			merged = append(merged, fmt.Sprintf("each of %d volumes%s (%s)", len(same), m[2], view.List(shown)))
			delete(names, m[2])
		}
	}
	return merged
}

func printPromoted(w io.Writer, p api.Promoted) {
	if len(p.Volumes) == 0 && p.Targets == 0 {
		fmt.Fprintln(w, "This site is active.")
		return
	}
	if taken := slices.DeleteFunc(slices.Clone(p.Volumes), func(v api.PromotedVolume) bool { return v.Error != "" || v.Trashed }); len(taken) <= briefRows {
		view.Row(w, "NAME", "UUID", "LAST WRITE")
		for _, v := range taken {
			view.Row(w, v.Name, v.UUID, view.When(v.LastWrite))
		}
	} else {
		var newest *time.Time
		for _, v := range p.Volumes {
			if v.LastWrite != nil && (newest == nil || v.LastWrite.After(*newest)) {
				newest = v.LastWrite
			}
		}
		view.Row(w, "Last write", view.When(newest))
	}
	loss := "Later writes, if any, are not included."
	if p.Failed > 0 {
		loss = "They are served, but the takeover is unfinished."
	} else if p.Lossless {
		loss = "They had been handed over, so nothing is lost."
	} else if p.HandedOver {
		loss = "They had been handed over, but could not be verified as complete: see the warnings."
	}
	fmt.Fprintf(w, "Took over %s and %s. %s\n", p.DescribeVolumes(), units.Count(p.Targets, "target"), loss)
}

var standbyRoles = map[string]string{
	"none":         `none; see "isergate standby --help"`,
	"publishing":   "active; publishes for a standby",
	"handing_over": `handover unfinished: repeat "isergate standby handover"`,
	"following":    "standby",
	"promoting":    `promotion unfinished: repeat "isergate standby promote"`,
}

// briefRows is the most volumes that a command other than "standby status" lists.
const briefRows = 20

func printStandby(c *cli.Env, s api.Standby, err error) error {
	return printStandbyRows(c, s, err, briefRows)
}

func printStandbyRows(c *cli.Env, s api.Standby, err error, rows int) error {
	if err != nil {
		return err
	}
	for _, text := range mergeWarnings(s.Warnings) {
		c.Warn("%s", text)
	}
	return c.Print(s, func(w io.Writer) {
		view.Row(w, "Role", standbyRoles[s.Role])
		for _, url := range s.Buckets {
			view.Row(w, "Bucket", api.ReadableURLs(url))
		}
		if s.TakenOverIn != "" {
			view.Row(w, "WARNING", "another site was promoted in "+api.ReadableURLs(s.TakenOverIn))
		}
		if s.Behind != "" {
			view.Row(w, "WARNING", s.Behind)
		}
		if s.NotReady != "" {
			view.Row(w, "WARNING", s.NotReady)
		}
		if s.Role == "following" {
			printFollowed(w, s, rows)
		}
	})
}

func printFollowed(w io.Writer, s api.Standby, rows int) {
	var worst api.StandbyVolume
	lossKnown := func(v api.StandbyVolume) bool {
		return v.ReportAgeSeconds != nil || s.HandedOver && (v.State == "current" || v.State == "warming")
	}
	total, ready, readyTrash, known := max(s.TotalVolumes, len(s.Volumes)), 0, 0, 0
	for _, v := range s.Volumes {
		if v.State == "current" && v.Trashed {
			readyTrash++
		} else if v.State == "current" {
			ready++
		}
		if lossKnown(v) {
			known++
		}
		worst.LossSeconds, worst.LossBytes = max(worst.LossSeconds, v.LossSeconds), worst.LossBytes+v.LossBytes
	}
	switch {
	case s.HandedOver && known < total:
		view.Row(w, "Active site", "has handed over")
		view.Row(w, "Would lose", "unknown")
	case s.HandedOver:
		view.Row(w, "Active site", "has handed over")
		view.Row(w, "Would lose", "nothing")
	case s.ReportAgeSeconds == nil:
		view.Row(w, "Active site", "has not reported")
		view.Row(w, "Would lose", "unknown")
	default:
		view.Row(w, "Active site", "last reported "+view.WholeSeconds(*s.ReportAgeSeconds)+" ago")
		loss := lossOf(worst) + " as of that report; later writes are lost unless they have reached the bucket"
		if known == 0 && total > 0 {
			loss = "unknown"
		} else if known < total {
			loss = fmt.Sprintf("unknown for %d of %d volumes; for the others, %s", total-known, total, loss)
		}
		view.Row(w, "Would lose", loss)
	}
	if s.Unfenced != "" {
		view.Row(w, "Fencing", "NOT possible: "+s.Unfenced)
	}
	view.Row(w, "Ready", fmt.Sprintf("%d of %s, %s", ready, units.Count(total-s.TrashedVolumes, "volume"), units.Count(s.Targets, "target")))
	if s.TrashedVolumes > 0 {
		view.Row(w, "Trash", fmt.Sprintf("%s, %d ready", api.TrashEntries(s.TrashedVolumes), readyTrash))
	}
	s.Volumes = slices.DeleteFunc(slices.Clone(s.Volumes), func(v api.StandbyVolume) bool { return v.Trashed && v.Error == "" })
	if len(s.Volumes) == 0 {
		return
	}
	fmt.Fprintln(w)
	if len(s.Volumes) > rows {
		fmt.Fprintln(w, `"isergate standby status" lists the volumes.`)
		return
	}
	view.Row(w, "NAME", "STATE", "LAST WRITE", "WOULD LOSE", "HOT", "CACHED")
	for _, v := range s.Volumes {
		loss := lossOf(v)
		if !lossKnown(v) {
			loss = "unknown"
		}
		view.Row(w, v.Name, v.State, view.When(v.LastWrite), loss, view.Size(v.HotBytes), view.Size(v.CachedBytes))
	}
	for _, v := range s.Volumes {
		if v.Error != "" {
			fmt.Fprintf(w, "%s: %s\n", v.Name, v.Error)
		}
	}
}

func lossOf(v api.StandbyVolume) string {
	switch {
	case v.LossBytes > 0:
		return view.WholeSeconds(v.LossSeconds) + " of writes (" + view.Size(v.LossBytes) + " not uploaded)"
	case v.LossSeconds > 0:
		return view.WholeSeconds(v.LossSeconds) + " of writes"
	}
	return "nothing"
}
