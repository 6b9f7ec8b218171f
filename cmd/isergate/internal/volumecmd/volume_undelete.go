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
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func volumeUndeleteCommand(c *cli.Env) *cobra.Command {
	var r api.UndeleteVolume
	cmd := &cobra.Command{
		Use: "undelete NAME", Short: "Bring back a deleted volume that is not purged yet", Args: cobra.ExactArgs(1),
		Long: `Bring back a deleted volume that is not purged yet, with its data, NAA and snapshots. NAME is its
former name, or the one in "isergate volume list --deleted".

After --purge-after, it also keeps its labels, schedules and all settings. A volume that was deleted
without a flag is restored from the bucket instead, which needs the role admin.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			v, err := undelete(ctx, c, node, args[0], r)
			if err != nil {
				return err
			}
			return c.Print(v, func(w io.Writer) { fmt.Fprintf(w, "Volume %s (%s) undeleted.\n", v.Name, v.UUID) })
		}),
	}
	cmd.Flags().StringVar(&r.As, "as", "", "new name, if the former one is taken")
	return cmd
}

// unpurgedTimeout keeps a bucket that hangs from holding up the list of the trash.
const unpurgedTimeout = 30 * time.Second

// unpurged lists the volumes that were deleted without a purge, or warns that it cannot. A scoped
// token may not ask, and its deletions never leave such a volume.
func unpurged(ctx context.Context, c *cli.Env, node *api.Client) []api.UnpurgedVolume {
	ctx, cancel := cli.WithTimeout(ctx, unpurgedTimeout)
	defer cancel()
	stop := c.Progress(func() string { return "looking for deleted volumes in the bucket" })
	all, err := node.UnpurgedVolumes(ctx)
	if stop(); err != nil && api.CodeOf(err) != api.CodeForbidden {
		c.Warn(`cannot look for volumes that were deleted without a purge: %v: see "isergate bucket inspect"`, err)
	}
	return all
}

// printUnpurged continues the table of printDeletedVolumes.
func printUnpurged(w io.Writer, volumes []api.UnpurgedVolume) {
	var stored int64
	for _, v := range volumes {
		view.Row(w, v.UUID, view.Printable(v.Name), view.Size(v.SizeBytes), view.When(&v.Deleted), "never", "-")
		stored += v.StoredBytes
	}
	if len(volumes) > 0 {
		fmt.Fprintf(w, "You pay for %s of %s without a purge date. To free the space: isergate bucket purge UUID\n", view.Size(stored), units.Count(len(volumes), "volume"))
	}
}

// undelete takes a volume out of the trash, or else restores one that was deleted without a purge.
func undelete(ctx context.Context, c *cli.Env, node *api.Client, name string, r api.UndeleteVolume) (api.Volume, error) {
	imports := findImports(ctx, node, r.As)
	v, err := node.UndeleteVolume(ctx, name, r)
	imports.warnIfDisplaced(ctx, c, node, v.Name, v.UUID)
	if api.ReasonOf(err) != api.ReasonVolumeNotFound {
		return v, err
	}
	found := slices.DeleteFunc(unpurged(ctx, c, node), func(u api.UnpurgedVolume) bool { return u.Name != name && !strings.EqualFold(u.UUID, name) })
	if len(found) == 0 {
		return v, err
	}
	if len(found) > 1 {
		return v, api.Errorf(api.CodeConflict, `%d deleted volumes were named %s: give a UUID from "isergate volume list --deleted"`, len(found), name)
	}
	u := found[0]
	restored, err := restore(ctx, c, node, api.RestoreVolume{From: u.Bucket, Volume: u.UUID, As: r.As})
	if err != nil {
		return v, fmt.Errorf("volume %s is only in the bucket, and its restore failed: %w", name, err)
	}
	c.Note("restored the volume that was deleted on %s from the bucket; set its labels and schedules again", view.When(&u.Deleted))
	return restored.Volume, nil
}
