package volumecmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func volumeCoverageCommand(c *cli.Env) *cobra.Command {
	var labels, without []string
	cmd := &cobra.Command{
		Use: "coverage", Short: "Show which volumes have no snapshot, history, mirror or schedule", Args: cobra.NoArgs,
		Long: `Show which volumes have no snapshot, history, mirror or schedule. Damaged snapshots, unfinished first copies
and copies that failed "recovery check" do not count. An unserved volume may have more.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			for _, kind := range without {
				if !slices.Contains(Safeguards, kind) {
					return api.Errorf(api.CodeInvalid, "invalid --without %q: use snapshot, history, mirror or schedule", kind)
				}
			}
			volumes, err := node.ListVolumes(ctx, api.VolumeFilter{Labels: labels})
			if err != nil {
				return err
			}
			schedules, err := node.Schedules(ctx)
			if err != nil {
				return err
			}
			rows := slices.DeleteFunc(coverageOf(volumes, schedules), func(r coverage) bool {
				return len(without) > 0 && !slices.ContainsFunc(r.Lacks, func(kind string) bool { return slices.Contains(without, kind) })
			})
			return c.Print(rows, func(w io.Writer) { printCoverage(w, rows) })
		}),
	}
	cmd.Flags().StringSliceVar(&without, "without", nil, "list only volumes that lack any of these `KINDS`: snapshot, history, mirror, schedule")
	cmd.Flags().StringArrayVarP(&labels, "label", "l", nil, "list only volumes with this label, `KEY[=VALUE]`; repeat it to require several")
	return cmd
}

var Safeguards = []string{api.SafeguardSnapshot, api.SafeguardHistory, api.SafeguardMirror, api.SafeguardSchedule}

// coverage is a row of "volume list --coverage".
type coverage struct {
	Name           string              `json:"name"`
	UUID           string              `json:"uuid"`
	State          string              `json:"state"`
	Schedules      []string            `json:"schedules,omitempty"`
	Snapshots      api.VolumeSnapshots `json:"snapshots"`
	HistorySeconds float64             `json:"history_seconds"`
	Mirrors        []api.VolumeMirror  `json:"mirrors,omitempty"`
	Lacks          []string            `json:"lacks,omitempty"`
}

func coverageOf(volumes []api.Volume, schedules []api.Schedule) []coverage {
	scheduled := map[string][]string{}
	for _, s := range schedules {
		for _, name := range s.Volumes {
			scheduled[name] = append(scheduled[name], s.Name)
		}
	}
	rows := make([]coverage, len(volumes))
	for i, v := range volumes {
		rows[i] = coverage{v.Name, v.UUID, v.State, scheduled[v.Name], v.Snapshots, v.History.Seconds, v.Mirrors, v.Lacks()}
		if len(scheduled[v.Name]) == 0 {
			rows[i].Lacks = append(rows[i].Lacks, api.SafeguardSchedule)
		}
	}
	return rows
}

func printCoverage(w io.Writer, rows []coverage) {
	view.Row(w, "NAME", "STATE", "SCHEDULES", "SNAPSHOTS", "LATEST", "HISTORY", "MIRRORS", "LACKS")
	for _, r := range rows {
		history := ""
		if r.HistorySeconds > 0 {
			history = units.FormatDuration(time.Duration(r.HistorySeconds) * time.Second)
		}
		var mirrors []string
		for _, m := range r.Mirrors {
			mirrors = append(mirrors, fmt.Sprintf("%s (%s)", m.Name, m.State))
		}
		view.Row(w, r.Name, r.State, view.ShortList(r.Schedules), fmt.Sprint(r.Snapshots.Count), view.When(r.Snapshots.LatestTime), view.Dash(history), view.List(mirrors), view.List(r.Lacks))
	}
}
