package volumecmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func volumeListCommand(c *cli.Env) *cobra.Command {
	var labels []string
	var trash bool
	var by *cmdshared.SortFlag
	cmd := &cobra.Command{
		Use: "list", Short: "List volumes, or rank them by load", Args: cobra.NoArgs,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			filter := api.VolumeFilter{Labels: labels, Deleted: api.DeletedInclude}
			if trash {
				filter.Deleted = api.DeletedOnly
			}
			volumes, err := node.ListVolumes(ctx, filter)
			if err != nil {
				return err
			}
			if trash {
				return c.Print(volumes, func(w io.Writer) {
					printDeletedVolumes(w, volumes)
					if len(labels) == 0 { // the bucket keeps no labels
						printUnpurged(w, unpurged(ctx, c, node))
					}
				})
			}
			volumes, deleted := view.WithoutTrash(volumes)
			if by.Measure != "" {
				return printRankedVolumes(c, volumes, by)
			}
			return c.Print(volumes, func(w io.Writer) {
				printVolumes(w, qualifySurvival(ctx, node, volumes), c.Details)
				printTrashLine(w, deleted)
			})
		}),
	}
	cmd.Flags().BoolVar(&trash, "deleted", false, "list the volumes that can be undeleted instead; JSON has only those with a purge date")
	cmd.Flags().StringArrayVarP(&labels, "label", "l", nil, "list only volumes with this label, `KEY[=VALUE]`; repeat it to require several")
	by = cmdshared.AddSortFlag(cmd, "iops", "throughput", "latency")
	c.WithDetails(cmd).MarkFlagsMutuallyExclusive("sort", "details")
	cmd.MarkFlagsMutuallyExclusive("sort", "deleted")
	cmdshared.ListsFromBucket(c, cmd, func(all []api.BucketVolume, a1 []string) error { return printStoredVolumes(c, all, a1) })
	for _, needsGateway := range []string{"deleted", "label", "sort", "details"} {
		cmd.MarkFlagsMutuallyExclusive("from", needsGateway)
	}
	return cmd
}

// importMark follows the state of an unfinished import in a list.
func importMark(v api.Volume) string {
	if v.UnfinishedImport == nil {
		return ""
	}
	return ", " + view.Size(v.ObjectBytes) + " uploaded"
}

func printRankedVolumes(c *cli.Env, volumes []api.Volume, by *cmdshared.SortFlag) error {
	slices.SortStableFunc(volumes, func(a, b api.Volume) int { return by.Compare(a.Load, b.Load) })
	return c.Print(volumes, func(w io.Writer) {
		view.Row(w, "NAME", cmdshared.LoadHeads, "LATENCY", "STATE", "OWNER", "ATTACHED TO", "P99")
		for _, v := range volumes {
			view.Row(w, v.Name, cmdshared.LoadCells(v.Load), cmdshared.LatencyCell(v.Load.LatencySeconds), plainState(v),
				view.Dash(cmp.Or(v.OwnerName, view.ShortID(v.Owner))), view.Mappings(v.Mappings, false), cmdshared.LatencyCell(v.Load.P99LatencySeconds))
		}
	})
}

// printTrashLine ends a table of volumes.
func printTrashLine(w io.Writer, t *api.TrashSummary) {
	if t != nil {
		fmt.Fprintf(w, "Trash: %s.\n", view.TrashLine(t))
	}
}

func printDeletedVolumes(w io.Writer, volumes []api.Volume) {
	view.Row(w, "NAME", "FORMER NAME", "SIZE", "DELETED", "PURGE AFTER", "HELD BY")
	slices.SortStableFunc(volumes, func(a, b api.Volume) int {
		return cmp.Or(cmp.Compare(a.Trash.Name, b.Trash.Name), a.Trash.Deleted.Compare(b.Trash.Deleted))
	})
	for _, v := range volumes {
		view.Row(w, v.Name, v.Trash.Name, view.Size(v.SizeBytes), view.When(&v.Trash.Deleted), view.When(&v.Trash.PurgeAt), view.Dash(v.Trash.HeldBy))
	}
}

func printVolumes(w io.Writer, volumes []api.Volume, details bool) {
	if details {
		view.Row(w, "NAME", "SIZE", "ACK", "FLUSH", "ON-UNMET", "STATE", "DURABILITY", "SURVIVES", "OWNER", "DIRTY", "MAPPED AT")
	} else {
		view.Row(w, "NAME", "SIZE", "STATE", "DURABILITY", "SURVIVES", "OWNER", "DIRTY", "ATTACHED TO")
	}
	for _, v := range volumes {
		survives, owner := view.Dash(v.Survives.Text), view.Dash(cmp.Or(v.OwnerName, view.ShortID(v.Owner)))
		if details {
			view.Row(w, v.Name, view.Size(v.SizeBytes), v.Policy.Ack, v.Policy.Flush, v.Policy.OnUnmet, stateWord(v)+lossMark(v), contractWord(v), survives, owner, view.Size(v.DirtyBytes), view.Mappings(v.Mappings, true))
		} else {
			view.Row(w, v.Name, view.Size(v.SizeBytes), plainState(v)+importMark(v)+lossMark(v), presetOf(v), survives, owner, view.Size(v.DirtyBytes), view.Mappings(v.Mappings, false))
		}
	}
}

// contractWord includes a recovery point only if the policy sets one.
func contractWord(v api.Volume) string {
	switch {
	case !v.ContractMet:
		return "NOT MET"
	case v.RecoveryPoint.MissedSince != nil && v.Policy.RecoveryPointSeconds > 0:
		return "recovery point MISSED"
	}
	return "met"
}

// lossMark follows the state of a volume in a list until its loss is acknowledged.
func lossMark(v api.Volume) string {
	if v.LostWrites == nil {
		return ""
	}
	return ", WRITES LOST"
}
