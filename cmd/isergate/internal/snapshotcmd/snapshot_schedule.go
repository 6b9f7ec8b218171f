package snapshotcmd

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func scheduleCommand(c *cli.Env) *cobra.Command {
	show := &cobra.Command{
		Use: "list", Short: "List snapshot schedules", Args: cobra.NoArgs,
		Long: "List snapshot schedules. The table abbreviates long lists of volumes; --output json has all of them.",
		RunE: cli.Shows(c, (*api.Client).Schedules, func(w io.Writer, all []api.Schedule) {
			view.Row(w, "NAME", "VOLUMES", "EVERY", "AT", "KEEP", "NEXT", "STATE")
			for _, s := range all {
				state := "ok"
				if s.Error != "" {
					state = "failing: " + s.Error
				}
				view.Row(w, s.Name, covered(s.ScheduleSpec, view.ShortList), interval(s.ScheduleSpec), view.Dash(strings.TrimSpace(s.At+" "+s.TimeZone)), kept(s.ScheduleSpec), nextRun(s), state)
			}
		}),
	}
	remove := &cobra.Command{
		Use: "delete SCHEDULE", Short: "Delete a schedule; its snapshots are kept", Args: cobra.ExactArgs(1),
		RunE: c.Acts((*api.Client).DeleteSchedule, "Schedule %s deleted; its snapshots are kept."),
	}
	return cli.Group("schedule", "Take snapshots periodically", scheduleCreateCommand(c), show, remove)
}

// covered describes a schedule's selection, or else lists its volumes.
func covered(s api.ScheduleSpec, format func([]string) string) string {
	if s.Select == nil {
		return format(s.Volumes)
	}
	return fmt.Sprintf("%s (%d now)", s.Select, len(s.Volumes))
}

func interval(s api.ScheduleSpec) string {
	switch {
	case s.EverySeconds > 0:
		return units.FormatDuration(time.Duration(s.EverySeconds) * time.Second)
	case s.KeepMonthly > 0:
		return "month"
	}
	return "year"
}

// nextRun is in the schedule's time zone, if it has one that this host knows.
func nextRun(s api.Schedule) string {
	if s.TimeZone == "" {
		return view.When(&s.Next)
	}
	zone, err := time.LoadLocation(s.TimeZone)
	if err != nil {
		zone = time.UTC
	}
	return s.Next.In(zone).Format(time.DateTime + " MST")
}

var tierNames = []string{"hourly", "daily", "weekly", "monthly", "yearly"}

// tiers returns the counts of the tiers, in the order of tierNames.
func tiers(s *api.ScheduleSpec) []*int {
	return []*int{&s.KeepHourly, &s.KeepDaily, &s.KeepWeekly, &s.KeepMonthly, &s.KeepYearly}
}

func kept(s api.ScheduleSpec) string {
	if s.HistorySeconds == 0 {
		return keptSnapshots(s)
	}
	return keptSnapshots(s) + " and a history of " + units.FormatDuration(time.Duration(s.HistorySeconds)*time.Second)
}

func keptSnapshots(s api.ScheduleSpec) string {
	var parts []string
	for i, n := range tiers(&s) {
		if *n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", *n, tierNames[i]))
		}
	}
	switch {
	case parts == nil:
		return fmt.Sprint(s.Keep)
	case s.Keep > 0:
		return fmt.Sprintf("%d latest, %s", s.Keep, view.List(parts))
	}
	return view.List(parts)
}
