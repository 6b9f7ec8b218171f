package volumecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func volumeDeleteCommand(c *cli.Env) *cobra.Command {
	var purge, lost bool
	var purgeAfter func() *float64
	cmd := &cobra.Command{
		Use: "delete NAME...", Short: "Delete volumes from the gateway; the bucket keeps them unless --purge", Args: cobra.MinimumNArgs(1),
		Long: `Delete a volume from the gateway. It must not be mapped or protected. "isergate volume undelete" brings it
back until it is purged. Usually, set that time with --purge-after.

Without a flag, all acknowledged writes are uploaded first, and you pay for the volume's space until
"isergate bucket purge". Deleting a fenced volume discards its dirty data (see "isergate volume show"),
because the bucket belongs to a newer owner.
With a scoped token, a deletion without a flag means --purge-after 3650d.

If one of several volumes cannot be deleted, the others still are, and the exit code is 1.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, names []string) error {
			var failed []error
			for _, name := range names {
				outcome, err := deleteVolume(ctx, c, node, name, api.DeleteVolume{Purge: purge, Lost: lost, PurgeAfterSeconds: purgeAfter()})
				if err == nil && c.Output != "json" {
					fmt.Fprintln(c.Stdout, outcome)
				} else if err != nil {
					failed = append(failed, err)
				}
				if ctx.Err() != nil || api.Unreachable(err) {
					return cmp.Or(errors.Join(failed...), ctx.Err())
				}
			}
			if len(failed) > 0 || c.Output != "json" {
				return errors.Join(failed...)
			}
			return c.Done("")
		}),
	}
	purgeAfter = cli.SecondsFlag(cmd.Flags(), "purge-after", `keep it for "volume undelete" this long, such as 7d, and then purge it`)
	cmd.Flags().BoolVar(&lost, "lost", false, "force deletion, discarding writes not yet uploaded, even if no in-sync replica is online")
	cmd.Flags().BoolVar(&purge, "purge", false, "delete its objects and snapshots in the bucket too; its clones are not affected")
	return cmd
}

// trashVolume deletes v with a delayed purge, and says what becomes of it.
func trashVolume(ctx context.Context, node *api.Client, v api.Volume, r api.DeleteVolume) (string, error) {
	if err := node.DeleteVolume(ctx, v.UUID, r); err != nil {
		return "", err
	}
	return trashed(ctx, node, v, fmt.Sprintf("Volume %s deleted.", v.Name)), nil // it may have been purged or undeleted since
}

// trashed says until when the trash keeps a volume, or returns otherwise if it does not have it.
func trashed(ctx context.Context, node *api.Client, v api.Volume, otherwise string) string {
	now, err := node.Volume(ctx, v.UUID)
	if err != nil || now.Trash == nil {
		return otherwise
	}
	return fmt.Sprintf("Volume %s deleted; it will be purged %s. To bring it back, run: isergate volume undelete %s", now.Trash.Name, purgeTime(now.Trash), now.Name)
}

func purgeTime(t *api.Trash) string {
	if t.HeldBy != "" {
		return fmt.Sprintf("after %s, once it is no longer held by %s", view.When(&t.PurgeAt), t.HeldBy)
	}
	return "after " + view.When(&t.PurgeAt)
}

// deleteVolume deletes one volume, and says what became of its data.
func deleteVolume(ctx context.Context, c *cli.Env, node *api.Client, name string, r api.DeleteVolume) (string, error) {
	v, err := node.Volume(ctx, name)
	if err != nil && api.CodeOf(err) != api.CodeConflict { // with that one the deletion itself says more
		return "", err
	}
	if r.PurgeAfterSeconds != nil {
		if err != nil {
			return "", err
		}
		return trashVolume(ctx, node, v, r)
	}
	defer cmdshared.VolumeProgress(ctx, c, node, "delete", name)()
	outcome := deleted(name, v, r)
	if r.Lost && !r.Purge && v.State != "fenced" && !inFirstImport(v) {
		outcome += " Discarded " + v.Discarded() + "."
	}
	if recorded := !r.Purge && !r.Lost && v.State == "available" && v.BucketDownSince == nil; recorded {
		outcome += fmt.Sprintf("\nTo bring it back: isergate volume undelete %s\nTo stop paying for it: isergate bucket purge %[1]s", v.UUID)
	}
	if err := node.DeleteVolume(ctx, name, r); err != nil || v.UUID == "" {
		return outcome, err
	}
	return trashed(ctx, node, v, outcome), nil // a token's deletion may only have been put off
}

// deleted says what became of a volume that was v before.
func deleted(name string, v api.Volume, r api.DeleteVolume) string {
	mayBePurged := inFirstImport(v) || v.State == "deleting"
	switch {
	case mayBePurged && r.Lost && !r.Purge: // the gateway gives up a purge that fails
		return fmt.Sprintf(`Volume %s deleted. Its objects may remain in its bucket, if that still exists: see "isergate bucket inspect".`, name)
	case r.Purge && v.Snapshots.Clones > 0:
		return fmt.Sprintf("Volume %s deleted. The bucket keeps what its clones need, until they are purged or flattened.", name)
	case r.Purge, inFirstImport(v):
		return fmt.Sprintf("Volume %s deleted and its objects purged.", name)
	case mayBePurged:
		return fmt.Sprintf("Volume %s deleted. If its earlier deletion was a purge, that has finished too.", name)
	case v.State == "fenced" && v.DirtyBytes > 0:
		return fmt.Sprintf("Volume %s deleted here; the bucket keeps the newer owner's data. %s that only this node's journal held are lost.", name, view.Size(v.DirtyBytes))
	case v.BucketDownSince != nil:
		return fmt.Sprintf("Volume %s deleted. Its bucket was unreachable; if that is lost, only what a mirror or copy has remains.", name)
	}
	return fmt.Sprintf("Volume %s deleted; the bucket keeps it.", name)
}

// inFirstImport reports whether a volume has never held a whole disk, so that deleting it purges it.
// Older gateways do not report UnfinishedImport.
func inFirstImport(v api.Volume) bool {
	return v.UnfinishedImport != nil || v.State == "importing" && (v.Import == nil || v.Import.Snapshot == "")
}
