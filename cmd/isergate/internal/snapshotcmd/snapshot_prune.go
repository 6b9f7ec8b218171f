package snapshotcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func snapshotPruneCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "prune VOLUME[,VOLUME...] --match PATTERN --keep N", Short: "Delete all but the latest of the snapshots that a script takes", Args: cobra.ExactArgs(1),
		Long: `Delete each volume's snapshots whose names match a pattern, except for the latest ones.
Snapshots that a schedule took, and retained or attached ones, always stay. A damaged snapshot
does not count toward --keep.`,
		Example: `  isergate snapshot prune db,db-log --match 'backup-*' --keep 7`,
	}
	pattern := cmd.Flags().String("match", "", "`PATTERN` for the whole name, with *, ? and [...] as in a shell")
	keep := cmd.Flags().Int("keep", 0, "number of latest snapshots to keep, at least 1")
	dryRun := cmd.Flags().Bool("dry-run", false, "change nothing, and list the snapshots that would be deleted")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		volumes := splitVolumes(args[0])
		switch _, err := path.Match(*pattern, ""); {
		case err != nil || *pattern == "":
			return api.Errorf(api.CodeInvalid, "invalid --match %q: use a pattern such as 'backup-*'", *pattern)
		case !cmd.Flags().Changed("keep"):
			return api.Errorf(api.CodeInvalid, "--keep is missing: give the number of snapshots to keep")
		case *keep < 1:
			return api.Errorf(api.CodeInvalid, "invalid --keep %d: keep at least 1 snapshot", *keep)
		case len(volumes) == 0:
			return api.Errorf(api.CodeInvalid, "invalid volumes %q: use VOLUME[,VOLUME...]", args[0])
		}
		pruned, err := planPrune(ctx, c, node, volumes, *pattern, *keep)
		if err != nil {
			return err
		}
		if !*dryRun {
			pruned, err = deleteUnmapped(ctx, node, pruned)
		}
		return errors.Join(err, c.Print(pruned, func(w io.Writer) {
			outcome := "deleted"
			if *dryRun {
				outcome = "would be deleted"
			}
			for _, s := range pruned {
				fmt.Fprintf(w, "Snapshot %s@%s %s.\n", s.Volume, s.Name, outcome)
			}
		}))
	})
	return cmd
}

// planPrune returns the snapshots to delete. It finds a mistake in the request before any is deleted.
func planPrune(ctx context.Context, c *cli.Env, node *api.Client, volumes []string, pattern string, keep int) ([]api.Snapshot, error) {
	caller, err := node.WhoAmI(ctx)
	if err != nil {
		return nil, err
	}
	if caller.Role == api.RoleSnapshotter && !strings.HasPrefix(pattern, api.FrozenPrefix) {
		return nil, api.Errorf(api.CodeForbidden, "a snapshotter deletes only its own snapshots: use a pattern that begins with %q", api.FrozenPrefix)
	}
	surplus := []api.Snapshot{}
	for _, volume := range volumes {
		all, err := node.Snapshots(ctx, volume)
		if err != nil {
			return nil, fmt.Errorf("nothing was deleted: %w", err)
		}
		if !slices.ContainsFunc(all, func(s api.Snapshot) bool { return matchesPattern(pattern, s) }) {
			c.Note("no snapshot of volume %s matches %q; the pattern covers the whole name", volume, pattern)
		}
		surplus = append(surplus, surplusSnapshots(all, pattern, keep)...)
	}
	return surplus, nil
}

func matchesPattern(pattern string, s api.Snapshot) bool {
	matches, _ := path.Match(pattern, s.Name) // the command has checked the pattern
	return matches
}

// surplusSnapshots returns the matching snapshots that are older than the latest keep undamaged
// ones. It relies on the order of the list, oldest first, and not on names or clocks.
func surplusSnapshots(all []api.Snapshot, pattern string, keep int) (surplus []api.Snapshot) {
	for _, s := range slices.Backward(all) {
		switch {
		case !matchesPattern(pattern, s) || s.Deleted || s.Schedule != "":
		case keep > 0:
			if s.Damage == "" {
				keep--
			}
		case !s.Retain && len(s.Mappings) == 0:
			surplus = append(surplus, s)
		}
	}
	slices.Reverse(surplus)
	return surplus
}

// deleteUnmapped deletes snapshots up to the first failure, and returns the deleted ones. It skips
// a mapped one, because a scoped token does not see all mappings.
func deleteUnmapped(ctx context.Context, node *api.Client, all []api.Snapshot) ([]api.Snapshot, error) {
	deleted := []api.Snapshot{}
	for _, s := range all {
		// By name, because a snapshotter may not delete by UUID.
		switch err := node.DeleteSnapshot(api.Idempotent(ctx), s.VolumeUUID, s.Name); {
		case err == nil:
			deleted = append(deleted, s)
		case api.ReasonOf(err) != api.ReasonSnapshotMapped:
			return deleted, fmt.Errorf("cannot delete snapshot %s@%s: %w", s.Volume, s.Name, err)
		}
	}
	return deleted, nil
}
