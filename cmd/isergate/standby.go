package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore/backoff"
)

func (c *cli) standby() *cobra.Command {
	stop := &cobra.Command{
		Use: "stop", Short: "Stop publishing for a standby, or being one", Args: cobra.NoArgs,
		Long: `Stop publishing for a standby, or being one. A standby deletes its maps and cached data.
No volume and nothing in the bucket is changed.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			if err := node.StopStandby(ctx); err != nil {
				return err
			}
			return c.done("This site neither publishes nor follows.")
		}),
	}
	return group("standby", "Keep a second site ready, and switch to it",
		c.standbyPublish(), c.standbyFollow(), c.standbyStatus(), c.standbyPromote(), c.standbyHandover(), stop)
}

func (c *cli) standbyPublish() *cobra.Command {
	var r api.PublishSite
	cmd := &cobra.Command{
		Use: "publish", Short: "Publish this site's configuration and progress for a standby", Args: cobra.NoArgs,
		Long: `Keep this site's configuration, upload progress and list of hot data current in its bucket and its
mirrors, for "isergate standby follow" at another site. The records are encrypted with the master
key. Without one, CHAP secrets are left out.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			return c.printStandby(node.PublishSite(ctx, r))
		}),
	}
	cmd.Flags().BoolVar(&r.Force, "force", false, "replace another site that has published in the bucket")
	return cmd
}

func (c *cli) standbyFollow() *cobra.Command {
	var r api.FollowSite
	cmd := &cobra.Command{
		Use: "follow URL", Short: "Become the standby of the site that publishes in a bucket", Args: cobra.ExactArgs(1),
		Long: `Keep the maps, the hot data and the configuration of another site ready for "isergate standby
promote". URL is that site's bucket, or a mirror of it. Following only reads the bucket.

At a former active site, the command also gives up the volumes and targets that the other site has
taken over. It changes nothing if a volume has writes here that the other site lacks.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			r.URL = args[0]
			return c.printStandby(node.FollowSite(ctx, r))
		}),
	}
	cmd.Flags().BoolVar(&r.SetAside, "set-aside", false, "give up diverged volumes too; their writes stay in their own bucket, or are saved in the data directory")
	return cmd
}

func (c *cli) standbyStatus() *cobra.Command {
	cmd := &cobra.Command{Use: "status", Short: "Show the site's role, and what a promotion would lose", Args: cobra.NoArgs}
	wait := cmd.Flags().Bool("wait", false, "on a standby, wait until every volume is current and its hot data is cached")
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
		for {
			s, err := node.Standby(ctx)
			if err != nil || !*wait || !slices.ContainsFunc(s.Volumes, func(v api.StandbyVolume) bool { return v.State != "current" }) {
				return c.printStandbyRows(s, err, math.MaxInt)
			}
			if err := backoff.Sleep(ctx, time.Second); err != nil {
				return err
			}
		}
	})
	return cmd
}

func (c *cli) standbyHandover() *cobra.Command {
	var r api.HandOverSite
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "handover", Short: "Begin a planned switch-over: upload everything and become the standby", Args: cobra.NoArgs,
		Long: `Take this site's targets offline, upload all writes, give up all volumes, and become a standby.
Then run "isergate standby promote" at the other site. No acknowledged write is lost.

The command can be repeated after a failure. "isergate standby promote" at this site cancels it.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			if r.TimeoutSeconds = timeout.Seconds(); timeout <= 0 {
				return api.Errorf(api.CodeInvalid, "--timeout %s: use a time above zero", timeout)
			}
			stop := c.progress(func() string { return "handover: uploading" })
			s, err := node.HandOverSite(ctx, r)
			if stop(); err != nil {
				return err
			}
			for _, text := range s.Warnings {
				c.warn("%s", text)
			}
			return c.print(s, func(w io.Writer) {
				fmt.Fprintf(w, "Handed over %s and %s. This site is a standby.\n", api.AndTrash(units.Count(s.TotalVolumes-s.TrashedVolumes, "volume"), s.TrashedVolumes), units.Count(s.Targets, "target"))
				fmt.Fprintln(w, `Run "isergate standby promote" at the other site.`)
			})
		}),
	}
	cmd.Flags().StringVar(&r.To, "to", "", "`NAME` of the mirror that the standby follows, if it follows one")
	cmd.Flags().BoolVar(&r.Force, "force", false, "end the sessions of initiators that are still logged in")
	cmd.Flags().Var(newDuration(&timeout, 10*time.Minute), "timeout", "give up after this long, with exit code 1")
	return cmd
}

func (c *cli) standbyPromote() *cobra.Command {
	var r api.PromoteSite
	cmd := &cobra.Command{
		Use: "promote", Short: "Take over all volumes and targets of the followed site", Args: cobra.NoArgs,
		Long: `Take over all volumes and targets of the followed site, and publish for a standby in turn.

This fences the other site. Unless it has run "isergate standby handover", the writes that it has not
uploaded are lost: see "isergate standby status" first. The promotion is refused while that site goes
on reporting writes. It serves all that it can, names the rest, and can be repeated.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			if r.DryRun {
				return c.printRehearsal(node.PromoteSite(ctx, r))
			}
			stop := c.progress(func() string { return "promote: taking the volumes over" })
			p, err := node.PromoteSite(ctx, r)
			stop()
			return c.printPromotion(p, err)
		}),
	}
	cmd.Flags().BoolVar(&r.Force, "force", false, "promote although the other site is running or cannot be fenced, or the bucket lacks writes that were handed over")
	cmd.Flags().BoolVar(&r.DryRun, "dry-run", false, "only check keys, write access, secrets, conflicts and logs; exit with 1 if there is an obstacle")
	return cmd
}

func (c *cli) printPromotion(p api.Promoted, err error) error {
	if err != nil {
		return err
	}
	for _, text := range mergeWarnings(p.Warnings) {
		c.warn("%s", text)
	}
	var failures []string
	for _, v := range p.Volumes {
		if v.Error != "" {
			failures = append(failures, "volume "+v.Name+": "+v.Error)
		}
	}
	for _, text := range mergeWarnings(failures) {
		c.complain(errors.New(text))
	}
	err = c.print(p, func(w io.Writer) { printPromoted(w, p) })
	if p.Failed > 0 {
		return fmt.Errorf("%d of %d volumes were not taken over: remove the cause and repeat the command", p.Failed, len(p.Volumes))
	}
	return err
}

func (c *cli) printRehearsal(p api.Promoted, err error) error {
	if err != nil && strings.Contains(err.Error(), `unknown field "dry_run"`) {
		return errors.New("nothing was checked or promoted: --dry-run needs a gateway of release 0.4.0 or later")
	} else if err != nil {
		return err
	}
	for _, text := range mergeWarnings(p.Warnings) {
		c.warn("%s", text)
	}
	err = c.print(p, func(w io.Writer) {
		if len(p.Obstacles) == 0 {
			fmt.Fprintf(w, "Ready to take over %s and %s. Nothing was changed.\n", p.DescribeVolumes(), units.Count(p.Targets, "target"))
		}
	})
	if len(p.Obstacles) > 0 {
		return fmt.Errorf("this standby is not ready for a promotion:%s", units.Lines(mergeWarnings(p.Obstacles)))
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
			merged = append(merged, fmt.Sprintf("each of %d volumes%s (%s)", len(same), m[2], list(shown)))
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
		row(w, "NAME", "UUID", "LAST WRITE")
		for _, v := range taken {
			row(w, v.Name, v.UUID, when(v.LastWrite))
		}
	} else {
		var newest *time.Time
		for _, v := range p.Volumes {
			if v.LastWrite != nil && (newest == nil || v.LastWrite.After(*newest)) {
				newest = v.LastWrite
			}
		}
		row(w, "Last write", when(newest))
	}
	loss := "Later writes, if any, are not included."
	if p.Failed > 0 {
		loss = "They are served, but the takeover is unfinished."
	} else if p.Lossless {
		loss = "They had been handed over, so nothing is lost."
	} else if p.HandedOver {
		loss = "They had been handed over, but are not proved complete: see the warnings."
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

// warnOfStandby runs a change, and warns of each bucket in which the site no longer publishes then.
func (c *cli) warnOfStandby(ctx context.Context, node *api.Client, change func() error) error {
	before, _ := node.Standby(ctx) // the change reports a failure
	if err := change(); err != nil || before.Role != "publishing" {
		return err
	}
	after, err := node.Standby(ctx)
	for _, url := range before.Buckets {
		if err == nil && !slices.Contains(after.Buckets, url) {
			c.warn(`a standby that follows %s is no longer kept current: run "isergate standby follow" there with another URL`, api.ReadableURLs(url))
		}
	}
	return nil
}

func (c *cli) printStandby(s api.Standby, err error) error {
	return c.printStandbyRows(s, err, briefRows)
}

func (c *cli) printStandbyRows(s api.Standby, err error, rows int) error {
	if err != nil {
		return err
	}
	for _, text := range mergeWarnings(s.Warnings) {
		c.warn("%s", text)
	}
	return c.print(s, func(w io.Writer) {
		row(w, "Role", standbyRoles[s.Role])
		for _, url := range s.Buckets {
			row(w, "Bucket", api.ReadableURLs(url))
		}
		if s.TakenOverIn != "" {
			row(w, "WARNING", "another site was promoted in "+api.ReadableURLs(s.TakenOverIn))
		}
		if s.Behind != "" {
			row(w, "WARNING", s.Behind)
		}
		if s.NotReady != "" {
			row(w, "WARNING", s.NotReady)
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
		row(w, "Active site", "has handed over")
		row(w, "Would lose", "unknown")
	case s.HandedOver:
		row(w, "Active site", "has handed over")
		row(w, "Would lose", "nothing")
	case s.ReportAgeSeconds == nil:
		row(w, "Active site", "has not reported")
		row(w, "Would lose", "unknown")
	default:
		row(w, "Active site", "last reported "+wholeSeconds(*s.ReportAgeSeconds)+" ago")
		loss := lossOf(worst) + " as of that report; later writes are lost unless they have reached the bucket"
		if known == 0 && total > 0 {
			loss = "unknown"
		} else if known < total {
			loss = fmt.Sprintf("unknown for %d of %d volumes; for the others, %s", total-known, total, loss)
		}
		row(w, "Would lose", loss)
	}
	if s.Unfenced != "" {
		row(w, "Fencing", "NOT possible: "+s.Unfenced)
	}
	row(w, "Ready", fmt.Sprintf("%d of %s, %s", ready, units.Count(total-s.TrashedVolumes, "volume"), units.Count(s.Targets, "target")))
	if s.TrashedVolumes > 0 {
		row(w, "Trash", fmt.Sprintf("%s, %d ready", api.TrashEntries(s.TrashedVolumes), readyTrash))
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
	row(w, "NAME", "STATE", "LAST WRITE", "WOULD LOSE", "HOT", "CACHED")
	for _, v := range s.Volumes {
		loss := lossOf(v)
		if !lossKnown(v) {
			loss = "unknown"
		}
		row(w, v.Name, v.State, when(v.LastWrite), loss, size(v.HotBytes), size(v.CachedBytes))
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
		return wholeSeconds(v.LossSeconds) + " of writes (" + size(v.LossBytes) + " not uploaded)"
	case v.LossSeconds > 0:
		return wholeSeconds(v.LossSeconds) + " of writes"
	}
	return "nothing"
}

func wholeSeconds(s float64) string { return (time.Duration(math.Ceil(s)) * time.Second).String() }
