package snapshotcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func snapshotListCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list [VOLUME]", Short: "List snapshots, and whether each is in the bucket", Args: cobra.MaximumNArgs(1),
		Long: `List snapshots, oldest first. At LEVEL object, a snapshot is in the bucket.

FREES is an estimate of the data that only this snapshot holds, as garbage
collection last measured it; "isergate volume gc NAME --dry-run" measures it now. Deleting several can free
more than their sum, because they share data.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) (err error) {
			var all []api.Snapshot
			if len(args) == 1 {
				all, err = node.Snapshots(ctx, args[0])
			} else {
				all, err = AllSnapshots(ctx, node)
			}
			if err != nil && len(all) == 0 {
				return err
			}
			return errors.Join(c.Print(all, func(w io.Writer) { view.PrintSnapshots(w, all) }), err)
		}),
	}
	return cmdshared.ListsFromBucket(c, cmd, func(all []api.BucketVolume, args []string) error { return printStoredSnapshots(c, all, args) })
}

// AllSnapshots continues past a volume whose owner is unavailable.
func AllSnapshots(ctx context.Context, node *api.Client) ([]api.Snapshot, error) {
	all := []api.Snapshot{}
	volumes, err := node.Volumes(ctx)
	var failures listFailures
	for _, v := range volumes {
		inFirstImport := v.State == "importing" && (v.Import == nil || v.Import.Snapshot == "")
		if inFirstImport || v.State == "deleting" || v.State == "available" && v.Snapshots == (api.VolumeSnapshots{}) {
			continue
		}
		some, failed := node.Snapshots(ctx, v.UUID)
		if all = append(all, some...); failed != nil && api.ReasonOf(failed) != api.ReasonVolumeNotFound { // deleted meanwhile
			failures.add(v, failed)
		}
	}
	return all, errors.Join(err, failures.err())
}

// listFailures groups the volumes whose snapshots could not be listed by cause.
type listFailures []listFailure

type listFailure struct {
	cause   string // the error, without the volume and numbers such as ports
	first   error
	volumes []string
}

func (all *listFailures) add(v api.Volume, err error) {
	cause := regexp.MustCompile(regexp.QuoteMeta(v.UUID)+`|\b`+regexp.QuoteMeta(v.Name)+`\b|\d+`).ReplaceAllString(err.Error(), "")
	for i := range *all {
		if f := &(*all)[i]; f.cause == cause {
			f.volumes = append(f.volumes, v.Name)
			return
		}
	}
	*all = append(*all, listFailure{cause, err, []string{v.Name}})
}

func (all *listFailures) err() (err error) {
	for _, f := range *all {
		err = errors.Join(err, fmt.Errorf("cannot list the snapshots of %s: %w", units.Names("volume", f.volumes), f.first))
	}
	return err
}

func printStoredSnapshots(c *cli.Env, all []api.BucketVolume, args []string) error {
	if len(args) == 1 {
		all = slices.DeleteFunc(all, func(v api.BucketVolume) bool { return v.Name != args[0] && v.UUID != args[0] })
		if len(all) == 0 {
			return api.Errorf(api.CodeNotFound, `the bucket has no volume %q: see "isergate volume list --from URL"`, args[0]).Because(api.ReasonVolumeNotFound)
		}
	}
	snapshots := []api.Snapshot{}
	for _, v := range all {
		if snapshots = append(snapshots, v.Snapshots...); v.Error != "" {
			c.Warn("volume %s is damaged, so it may have more snapshots: %s", cmp.Or(v.Name, v.UUID), v.Error)
		}
	}
	return c.Print(snapshots, func(w io.Writer) { view.PrintSnapshots(w, snapshots) })
}
