package snapshotcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func scheduleCreateCommand(c *cli.Env) *cobra.Command {
	var r api.CreateSchedule
	var every, offset, history time.Duration
	var selection api.VolumeSelection
	var all bool
	var repeat *bool
	cmd := &cobra.Command{
		Use: "create [VOLUME[,VOLUME...]] NAME", Short: "Create a snapshot schedule", Args: cobra.RangeArgs(1, 2),
		Long: `Take a snapshot now and at the start of each interval. --keep-daily 7 keeps the first snapshot of each of
the last 7 days that have one, and the other tiers work alike. --keep keeps the latest snapshots. A snapshot
stays while any of them keeps it. Several volumes are taken as a group. A schedule deletes only its own
snapshots, and none that is mapped. Schedule names are global: two volumes cannot have separate schedules
of one name.

Instead of naming volumes, select present and future ones with --label, --prefix or --all. They form no group.`,
		Example: `  isergate snapshot schedule create db auto --keep-hourly 24 --keep-daily 7 --keep-monthly 12 --at 02:30 --time-zone Europe/Berlin
  isergate snapshot schedule create db,db-log often --every 15min --keep 8
  isergate snapshot schedule create gold --label tier=gold --keep-daily 7 --history 1d`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			switch selects := all || selection.Prefix != "" || len(selection.Labels) > 0; {
			case selects && len(args) == 1:
				r.Select = &selection
			case !selects && len(args) == 2 && len(selection.ExcludeLabels) == 0:
				r.Volumes = splitVolumes(args[0])
			default:
				return api.Errorf(api.CodeInvalid, "give either volumes and a name, or a name with --label, --prefix or --all")
			}
			r.Name, r.EverySeconds, r.OffsetSeconds, r.HistorySeconds = args[len(args)-1], every.Seconds(), offset.Seconds(), history.Seconds()
			s, err := node.CreateSchedule(ctx, r)
			if *repeat && cmdshared.AlreadyExists(err) {
				return repeatSchedule(ctx, c, node, r)
			} else if err != nil {
				return err
			}
			if s.Select != nil && len(s.Volumes) == 0 {
				c.Warn(`the schedule selects no volume yet: see "isergate volume list --coverage"`)
			}
			return c.Print(s, func(w io.Writer) { printSchedule(w, s, r.DryRun) })
		}),
	}
	flags, counts := cmd.Flags(), []string{"keep"}
	flags.Var(cli.NewDuration(&every, 0), "every", "interval, such as 15min, 1h, 1d or 1w (default: the period of the shortest tier; with only --at, 1d)")
	flags.Var(cli.NewDuration(&offset, 0), "offset", "delay within the interval, for a schedule in UTC without tiers")
	flags.StringVar(&r.At, "at", "", "local time `HH:MM` at which days begin; hours begin at its minute (default 00:00)")
	flags.StringVar(&r.TimeZone, "time-zone", "", "IANA `NAME` of the time zone, such as Europe/Berlin (default UTC)")
	flags.IntVar(&r.Keep, "keep", 0, "number of latest snapshots to keep")
	for i, n := range tiers(&r.ScheduleSpec) {
		counts = append(counts, "keep-"+tierNames[i])
		flags.IntVar(n, counts[i+1], 0, "number of "+tierNames[i]+" snapshots to keep")
	}
	flags.BoolVar(&r.Replace, "replace", false, "replace the schedule of this name, with its volumes and all settings; snapshots that it no longer keeps are deleted at once")
	flags.BoolVar(&r.DryRun, "dry-run", false, "change nothing, and list the snapshots that would be deleted")
	flags.StringArrayVarP(&selection.Labels, "label", "l", nil, "select volumes with this label, `KEY[=VALUE]`; repeat it to require several")
	flags.StringArrayVar(&selection.ExcludeLabels, "exclude-label", nil, "leave out volumes with this label, `KEY[=VALUE]`; can be repeated")
	flags.StringVar(&selection.Prefix, "prefix", "", "select volumes whose name begins with `TEXT`")
	flags.BoolVar(&all, "all", false, "select all volumes")
	flags.Var(cli.NewDuration(&history, 0), "history", "least history that the selected volumes keep")
	repeat = cmdshared.AddIfNotExists(cmd, "schedule")
	cmd.MarkFlagsMutuallyExclusive(cmdshared.IfNotExists, "replace")
	cmd.MarkFlagsMutuallyExclusive("all", "prefix")
	cmd.MarkFlagsMutuallyExclusive("all", "label")
	flags.Lookup("history").DefValue = ""
	flags.Lookup("every").DefValue = ""
	cmd.MarkFlagsOneRequired(counts...)
	cmd.MarkFlagsOneRequired(append([]string{"every", "at"}, counts[1:]...)...)
	return cmd
}

func timingOf(s api.ScheduleSpec) string {
	if s.TimeZone == "" {
		return "every " + interval(s)
	}
	return fmt.Sprintf("every %s from %s %s", interval(s), s.At, s.TimeZone)
}

func printSchedule(w io.Writer, s api.Schedule, dryRun bool) {
	timing := timingOf(s.ScheduleSpec)
	if dryRun {
		fmt.Fprintf(w, "Schedule %s would take a snapshot of %s %s, keep %s, and delete %s now.\n",
			s.Name, covered(s.ScheduleSpec, view.List), timing, kept(s.ScheduleSpec), units.Count(len(s.WouldDelete), "snapshot"))
		printReplaced(w, s, "would replace", "would no longer cover")
		for _, name := range s.WouldDelete {
			fmt.Fprintln(w, name)
		}
		return
	}
	fmt.Fprintf(w, "Schedule %s takes a snapshot of %s %s, and keeps %s.\n", s.Name, covered(s.ScheduleSpec, view.List), timing, kept(s.ScheduleSpec))
	printReplaced(w, s, "replaces", "no longer covers")
	switch expired := units.Count(s.Expired, "snapshot"); {
	case s.Replaced == nil && s.Expired > 0:
		fmt.Fprintf(w, "It is new, adopts the snapshots of an earlier schedule %s, and deletes %s now.\n", s.Name, expired)
	case s.Expired > 0:
		fmt.Fprintf(w, "It deletes %s now.\n", expired)
	case s.Replaced == nil:
		fmt.Fprintln(w, "It is a new schedule.")
	}
	fmt.Fprintf(w, "Next run: %s.\n", nextRun(s))
}

// printReplaced describes the schedule that s replaces, and names the volumes that lose it.
func printReplaced(w io.Writer, s api.Schedule, replaces, drops string) {
	old := s.Replaced
	if old == nil {
		return
	}
	fmt.Fprintf(w, "It %s the schedule that took a snapshot of %s %s, and kept %s.\n", replaces, covered(*old, view.List), timingOf(*old), kept(*old))
	if dropped := slices.DeleteFunc(slices.Clone(old.Volumes), func(v string) bool { return slices.Contains(s.Volumes, v) }); len(dropped) > 0 {
		fmt.Fprintf(w, "It %s %s, whose existing snapshots are kept.\n", drops, view.List(dropped))
	}
}

// repeatSchedule compares an existing schedule with a request.
func repeatSchedule(ctx context.Context, c *cli.Env, node *api.Client, r api.CreateSchedule) error {
	r.DryRun = true // storing it again could end the grace that a deletion delay gave its snapshots
	s, err := node.CreateSchedule(api.Idempotent(ctx), r)
	if cmdshared.AlreadyExists(err) {
		return api.Errorf(api.CodeConflict, `schedule %s already exists with other settings: see "isergate snapshot schedule list", and change it with --replace`,
			r.Name).Because(api.ReasonAlreadyExists)
	} else if err != nil {
		return err
	}
	s.WouldDelete, s.Expired = nil, 0
	return cmdshared.PrintUnchanged(c, s, "Schedule %s already exists.", s.Name)
}
