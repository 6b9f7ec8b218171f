package statuscmd

import (
	"cmp"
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

// jobStates orders the list, the worst first.
var jobStates = []api.JobState{api.JobFailing, api.JobRetrying, api.JobWaiting, api.JobRunning, api.JobIdle}

func JobCommand(c *cli.Env) *cobra.Command {
	var failing, all bool
	list := &cobra.Command{
		Use: "list [NAME]", Short: "List the background jobs of all nodes", Args: cobra.MaximumNArgs(1),
		Long: `List the background jobs of all nodes, with the failing ones first. NAME selects a job, or the jobs
of a volume, mirror or schedule.

A job is idle, running, waiting for the end of an outage, retrying after a recent failure, or failing.
A failing job has opened a problem. A job without a period runs when it has work.
Volumes whose job is in the same state on the same node share a row, which shows the oldest times and one error.`,
		Example: "  isergate job list --failing\n  isergate job list db\n  isergate job list scrub --all",
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			found, err := node.Jobs(ctx)
			if err != nil {
				return err
			}
			jobs := slices.DeleteFunc(cmdshared.ItemsOf(c, found), func(j api.Job) bool {
				return len(args) > 0 && (args[0] == "" || !slices.Contains([]string{j.Name, j.Volume, j.VolumeUUID, j.Mirror, j.Schedule}, args[0]))
			})
			if len(args) > 0 && len(jobs) == 0 {
				return fmt.Errorf(`no job has the name %q, or works on a volume, mirror or schedule of that name: see "isergate job list"`, args[0])
			}
			jobs = slices.DeleteFunc(jobs, func(j api.Job) bool { return failing && j.Error == "" })
			return c.Print(jobs, func(w io.Writer) {
				if len(jobs) == 0 {
					fmt.Fprintln(w, "No job has failed.")
				} else {
					printJobRows(w, jobs, c.NameOf, all)
				}
			})
		}),
	}
	list.Flags().BoolVar(&failing, "failing", false, "list only the jobs whose last run has failed")
	list.Flags().BoolVar(&all, "all", false, "give each volume a row of its own")
	return cli.Group("job", "Inspect background jobs", list)
}

// printJobRows sorts jobs by state, name and node.
func printJobRows(w io.Writer, jobs []api.Job, nodeName func(id string) string, eachVolume bool) {
	slices.SortStableFunc(jobs, func(a, b api.Job) int {
		return cmp.Or(slices.Index(jobStates, a.State)-slices.Index(jobStates, b.State), cmp.Compare(a.Name, b.Name), cmp.Compare(nodeName(a.Node), nodeName(b.Node)))
	})
	view.Row(w, "JOB", "SUBJECT", "NODE", "STATE", "PERIOD", "LAST SUCCESS", "FAILING SINCE", "ERROR")
	for len(jobs) > 0 {
		j, n := jobs[0], 1
		sharesRow := func(x api.Job) bool {
			return x.VolumeUUID != "" && x.Name == j.Name && x.Node == j.Node && x.State == j.State
		}
		for ; !eachVolume && j.VolumeUUID != "" && n < len(jobs) && sharesRow(jobs[n]); n++ {
			j.LastSuccess, j.FailingSince = oldest(j.LastSuccess, jobs[n].LastSuccess), oldest(j.FailingSince, jobs[n].FailingSince)
		}
		subject, period := subjectOf(j), "-"
		live := slices.DeleteFunc(slices.Clone(jobs[:n]), func(x api.Job) bool { return x.Trashed })
		switch jobs = jobs[n:]; {
		case eachVolume, n == 1 && j.Error != "":
		case len(live) == 0:
			subject = view.TrashRow(n)
		case len(live) == 1:
			subject = api.AndTrash(subjectOf(live[0]), n-1)
		default:
			subject = api.AndTrash(fmt.Sprint(len(live), " volumes"), n-len(live))
		}
		if j.PeriodSeconds > 0 {
			period = units.FormatDuration(time.Duration(j.PeriodSeconds * float64(time.Second)))
		}
		view.Row(w, j.Name, subject, nodeName(j.Node), j.State, period, view.When(&j.LastSuccess), view.When(&j.FailingSince), view.Dash(view.Printable(j.Error)))
	}
}

// oldest ignores a zero time.
func oldest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

func subjectOf(j api.Job) string {
	switch {
	case j.VolumeUUID != "":
		return "volume " + cmp.Or(j.Volume, j.VolumeUUID)
	case j.Mirror != "":
		return "mirror " + j.Mirror
	case j.Bucket != "":
		return "bucket " + api.ReadableURLs(j.Bucket)
	case j.Schedule != "":
		return "schedule " + j.Schedule
	}
	return "-"
}

func OperationsCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "operations", Short: "Show the progress of restores, prefetches, verifications and drains", Args: cobra.NoArgs,
		RunE: cli.Shows(c, cmdshared.Gathered(c, (*api.Client).Operations), func(w io.Writer, all []api.Operation) { printOperations(c, w, all) }),
	}
}
