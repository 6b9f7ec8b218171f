package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

func (c *cli) volumeRestore() *cobra.Command {
	var r api.RestoreVolume
	var all bool
	cmd := &cobra.Command{
		Use: "restore --from URL {--volume UUID|NAME | --all}", Short: "Restore volumes from a bucket", Args: cobra.NoArgs,
		Long: `Restore volumes from a bucket. The previous owner is fenced. A volume keeps its persistence policy
and is not mapped. The report names the last write recovered.

If objects are missing, the restore names the first one and fails without fencing anyone, unless
--allow-loss is given.

--all restores every volume of the bucket that this site does not have. That includes deleted volumes
that were not purged, and those of any other site that shares the bucket and prefix.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			if all && r.AllowLoss {
				return api.Errorf(api.CodeInvalid, "--allow-loss applies to one volume at a time: run --all without it, then use --volume for each that fails")
			}
			if all {
				return c.restoreAll(ctx, node, r)
			}
			restored, err := c.restore(ctx, node, r)
			if err != nil {
				return err
			}
			return c.print(restored, func(w io.Writer) { printRestored(w, restored) })
		}),
	}
	flags := cmd.Flags()
	flags.StringVar(&r.From, "from", "", "bucket URL")
	flags.StringVar(&r.Volume, "volume", "", "UUID or name of the volume")
	flags.BoolVar(&all, "all", false, "restore every volume of the bucket that this site does not have")
	flags.BoolVar(&r.AllowLoss, "allow-loss", false, "restore despite missing or corrupt objects, discarding the writes after a hole in the log")
	flags.BoolVar(&r.NewIdentity, "new-identity", false, "assign a new NAA and serial number, so that hosts tell a copy from its original")
	flags.StringVar(&r.As, "as", "", "new name (default: its name in the bucket)")
	if err := cmd.MarkFlagRequired("from"); err != nil {
		panic(err) // the flag is defined above
	}
	cmd.MarkFlagsOneRequired("volume", "all")
	for _, single := range []string{"volume", "as"} {
		cmd.MarkFlagsMutuallyExclusive("all", single)
	}
	return cmd
}

// restore restores one volume, with progress and warnings.
func (c *cli) restore(ctx context.Context, node *api.Client, r api.RestoreVolume) (api.Restored, error) {
	stop := c.follow(ctx, node, "restore", cmp.Or(r.As, r.Volume))
	restored, err := node.RestoreVolume(ctx, r)
	stop()
	if restored.Loss != "" {
		c.warn("volume %s: %s", restored.Volume.Name, restored.Loss)
	}
	if restored.PolicyWarning != "" {
		c.warn("%s: change it with \"isergate volume set %s\"", restored.PolicyWarning, restored.Volume.Name)
	}
	return restored, err
}

// restoreAll continues past a volume that fails, so that one damaged volume delays no other.
func (c *cli) restoreAll(ctx context.Context, node *api.Client, r api.RestoreVolume) error {
	requests, err := node.Restorable(ctx, r.From)
	if err != nil {
		return err
	}
	if r.NewIdentity {
		c.warnOfKeptIdentities(ctx, node, r.From)
	}
	done, failed := []api.Restored{}, []string{}
	for _, each := range requests {
		each.NewIdentity = r.NewIdentity
		restored, err := c.restore(ctx, node, each)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			c.complain(err)
			failed = append(failed, each.Volume)
		default:
			done = append(done, restored)
		}
	}
	err = c.print(done, func(w io.Writer) {
		if len(requests) == 0 {
			fmt.Fprintln(w, "This site already has every volume of the bucket.")
			return
		}
		row(w, "NAME", "UUID", "SIZE", "POLICY", "LAST WRITE")
		for _, r := range done {
			row(w, r.Volume.Name, r.Volume.UUID, size(r.Volume.SizeBytes), policyOf(r.Volume), when(&r.Time))
		}
	})
	if len(failed) > 0 {
		return fmt.Errorf("%d of %d volumes were not restored; retry each with --volume: %s", len(failed), len(requests), list(failed))
	}
	return err
}

// warnOfKeptIdentities names the volumes of a bucket that --all skips.
func (c *cli) warnOfKeptIdentities(ctx context.Context, node *api.Client, from string) {
	location, _ := objectstore.ParseURL(from) // the gateway has accepted it
	volumes, _ := node.Volumes(ctx)           // the restores report an unreachable gateway
	var kept []string
	for _, v := range volumes {
		if v.Bucket == location.String() {
			kept = append(kept, v.Name)
		}
	}
	if len(kept) > 0 {
		c.warn("volumes that this site already has keep their NAA: %s. To change that, delete them here and restore them again", list(kept))
	}
}

func printRestored(w io.Writer, r api.Restored) {
	row(w, "Volume", fmt.Sprintf("%s (%s), %s", r.Volume.Name, r.Volume.UUID, size(r.Volume.SizeBytes)))
	row(w, "NAA", dash(r.Volume.NAA))
	row(w, "Restored to", fmt.Sprintf("LSN %d, %s", r.LSN, strings.TrimSuffix(when(&r.Time), "-")))
	row(w, "Epoch, generation", fmt.Sprintf("%d, %d", r.Epoch, r.Generation))
	row(w, "Objects read", r.Objects)
	row(w, "Gap", dash(r.Gap))
	row(w, "Policy", policyOf(r.Volume))
	row(w, "Contract", r.Volume.Contract)
}
