package volumecmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func volumeRestoreCommand(c *cli.Env) *cobra.Command {
	var r api.RestoreVolume
	var all bool
	var first []string
	var parallel int
	cmd := &cobra.Command{
		Use: "restore --from URL {--volume UUID|NAME | --all}", Short: "Restore volumes from a bucket", Args: pointToRevert,
		Long: `Restore volumes from a bucket. The previous owner is fenced. A volume keeps its durability
and is not mapped. The report names the last write recovered. To return a volume to a snapshot or an
earlier time, use "isergate volume revert" instead.

If objects are missing, the restore names the first one and fails without fencing anyone, unless
--allow-loss is given.

--all restores every volume of the bucket that this site does not have. That includes deleted volumes
that were not purged, purged ones that a mirror still holds, and those of any other site that shares the
bucket and prefix. It scans the bucket, restores the volumes named by --first, and then the others.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			if all && r.AllowLoss {
				return api.Errorf(api.CodeInvalid, "--allow-loss applies to one volume at a time: run --all without it, then use --volume for each that fails")
			}
			if parallel < 1 || parallel > maxParallelRestores {
				return api.Errorf(api.CodeInvalid, "invalid --parallel %d: use 1 to %d", parallel, maxParallelRestores)
			}
			if all {
				return restoreAll(ctx, c, node, r, first, parallel)
			}
			if len(first) > 0 {
				return api.Errorf(api.CodeInvalid, "--first needs --all")
			}
			restored, err := restore(ctx, c, node, r)
			if err != nil {
				return err
			}
			warnIfPlain(ctx, c, node, restored.Volume, keepsEncryption)
			return c.Print(restored, func(w io.Writer) { printRestored(w, restored) })
		}),
	}
	flags := cmd.Flags()
	flags.StringVar(&r.From, "from", "", "bucket URL")
	flags.StringVar(&r.Volume, "volume", "", "UUID or name of the volume")
	flags.BoolVar(&all, "all", false, "restore every volume of the bucket that this site does not have")
	flags.StringSliceVar(&first, "first", nil, "with --all: `names` or UUIDs of the volumes to restore before the others")
	flags.IntVar(&parallel, "parallel", api.RestoreParallel, "with --all: `number` of volumes to restore at a time")
	flags.BoolVar(&r.AllowLoss, "allow-loss", false, "restore despite missing or corrupt objects, discarding the writes after a hole in the log")
	flags.BoolVar(&r.NewIdentity, "new-identity", false, "assign a new NAA and serial number, so that hosts tell a copy from its original")
	flags.BoolVar(&r.Force, "force", false, "restore from a mirror although its site is still running")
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

// pointToRevert refuses arguments. A user who gives one most likely wants an earlier state of a volume.
func pointToRevert(_ *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return fmt.Errorf(`unexpected argument %q: this command takes volumes over from a bucket, with --from and --volume; `+
		`to return a volume to a snapshot or an earlier time, use "isergate volume revert"`, args[0])
}

// restore restores one volume, with progress and warnings.
func restore(ctx context.Context, c *cli.Env, node *api.Client, r api.RestoreVolume) (api.Restored, error) {
	imports := findImports(ctx, node, cmp.Or(r.As, r.Volume))
	stop := c.Follow(ctx, node, "restore", cmp.Or(r.As, r.Volume))
	restored, err := node.RestoreVolume(ctx, r)
	stop()
	imports.warnIfDisplaced(ctx, c, node, restored.Volume.Name, restored.Volume.UUID)
	warnOfLoss(c, restored)
	warnOfPolicies(c, []api.Restored{restored})
	if err == nil {
		warnOfSchedules(ctx, c, node, []api.Restored{restored})
	}
	return restored, err
}

// warnOfSchedules names the volumes that may have left a schedule along with their labels.
func warnOfSchedules(ctx context.Context, c *cli.Env, node *api.Client, all []api.Restored) {
	schedules, _ := node.Schedules(ctx) // the restore has succeeded regardless
	schedules = slices.DeleteFunc(schedules, func(s api.Schedule) bool { return s.Select == nil || len(s.Select.Labels) == 0 })
	var names []string
	for _, r := range all {
		if !slices.ContainsFunc(schedules, func(s api.Schedule) bool { return slices.Contains(s.Volumes, r.Volume.Name) }) {
			names = append(names, r.Volume.Name)
		}
	}
	if len(schedules) > 0 && len(names) > 0 {
		c.Warn(`a restore drops labels, so no schedule selects %s by label: set the labels again, and check "isergate volume list --coverage"`, view.ShortList(names))
	}
}

func warnOfLoss(c *cli.Env, restored api.Restored) {
	if restored.Loss != "" {
		c.Warn("volume %s: %s", restored.Volume.Name, restored.Loss)
	}
}

// warnOfPolicies prints each distinct warning once, so that hundreds of them do not hide an error.
func warnOfPolicies(c *cli.Env, all []api.Restored) {
	volumes := map[string][]string{}
	var restored []api.Volume
	for _, r := range all {
		restored = append(restored, r.Volume)
		if r.PolicyWarning != "" {
			volumes[r.PolicyWarning] = append(volumes[r.PolicyWarning], r.Volume.Name)
		}
	}
	warnOfUnmetPolicy(c, restored...)
	for _, warning := range slices.Sorted(maps.Keys(volumes)) {
		if names := volumes[warning]; len(names) == 1 {
			c.Warn("%s: change it with \"isergate volume set %s\"", warning, names[0])
		} else {
			slices.Sort(names)
			c.Warn("%s: change it with \"isergate volume set\" for these %d volumes: %s", warning, len(names), view.List(names))
		}
	}
}

func printRestored(w io.Writer, r api.Restored) {
	view.Row(w, "Volume", fmt.Sprintf("%s (%s), %s", r.Volume.Name, r.Volume.UUID, view.Size(r.Volume.SizeBytes)))
	view.Row(w, "NAA", view.Dash(r.Volume.NAA))
	view.Row(w, "Restored to", fmt.Sprintf("LSN %d, %s", r.LSN, strings.TrimSuffix(view.When(&r.Time), "-")))
	view.Row(w, "Epoch, generation", fmt.Sprintf("%d, %d", r.Epoch, r.Generation))
	view.Row(w, "Objects read", r.Objects)
	view.Row(w, "Gap", view.Dash(r.Gap))
	view.Row(w, "Policy", policyOf(r.Volume))
	view.Row(w, "Guarantee", r.Volume.Contract)
}
