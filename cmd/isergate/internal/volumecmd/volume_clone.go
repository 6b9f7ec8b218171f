package volumecmd

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func volumeCloneCommand(c *cli.Env) *cobra.Command {
	var bytes cli.SizeFlag
	cmd := &cobra.Command{
		Use: "clone VOLUME[@SNAPSHOT] NEW", Short: "Create a writable copy of a volume or snapshot, without copying data", Args: cobra.ExactArgs(2),
		Long: `Create a writable volume from a snapshot, without copying data. The clone has its own NAA, and inherits
the parent's durability, compression and encryption. Deleting the snapshot or the parent does not affect it.

Without a snapshot, the clone holds every write acknowledged before the command, and the volume may be
in use. If that command is interrupted, repeat it: it keeps a clone that is already complete.

With --at, the clone holds the volume's state at a past time. If it is to replace the volume, add
--keep-labels so that the same schedules select it, or use "isergate volume revert" instead.
` + cmdshared.AtHelp,
	}
	at := cmdshared.AddAtFlag(cmd)
	flags, host := addSettingFlags(cmd), addHostFlag(cmd)
	keepLabels := cmd.Flags().Bool("keep-labels", false, "copy the parent's labels; --label overrides them")
	cmd.Flags().Var(&bytes, "size", "size of the clone (default: that of the snapshot)")
	target, lun := cmd.Flags().String("target", "", "map the clone to this target, creating the target if needed"), cmdshared.LUNFlag(cmd)
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		volume, snapshot, err := cmdshared.SplitSnapshot(args[0])
		how := "cloned from " + args[0]
		if !strings.Contains(args[0], "@") && at.Given {
			err = nil
		} else if !strings.Contains(args[0], "@") {
			ctx, err = api.Idempotent(ctx), nil
			if earlier, err := node.Volume(ctx, args[1]); err == nil {
				how = fmt.Sprintf("was already %s at %s, and lacks later writes", how, view.When(&earlier.Created))
			}
		}
		if err != nil {
			return err
		}
		parent, err := node.Volume(ctx, volume)
		if err != nil {
			return err
		}
		past, err := at.In(parent)
		if err == nil {
			err = host.check(ctx, node)
		}
		if err != nil {
			return err
		}
		flags.setLevels(flags.durability.Levels(inCluster(parent)))
		stop := c.Follow(ctx, node, "clone", args[1])
		r := flags.clone()
		r.Snapshot, r.At, r.Name, r.SizeBytes = snapshot, past, args[1], cli.WholeBlocks(int64(bytes.Size), parent.BlockSize)
		r.Target, r.LUN = *target, lun()
		if *keepLabels {
			r.Labels = api.Labels{}
			maps.Copy(r.Labels, parent.Labels)
			maps.Copy(r.Labels, flags.labels.set)
		}
		imports := findImports(ctx, node, r.Name)
		v, err := node.CloneVolume(ctx, volume, r)
		stop()
		if err != nil {
			return err
		}
		imports.warnIfDisplaced(ctx, c, node, v.Name, v.UUID)
		warnIfPlain(ctx, c, node, v, keepsEncryption)
		cmdshared.WarnOfSourceInUse(ctx, c, node, args[0])
		if past != nil {
			how += " as of " + view.Exactly(v.AsOf)
		}
		if past != nil && len(parent.Labels) > 0 && len(v.Labels) == 0 {
			c.Note("the clone has none of the labels of %s, so schedules that select by them leave it out: see --keep-labels", parent.Name)
		}
		attached, err := host.attach(ctx, node, &v)
		if err != nil {
			return err
		}
		return printNewVolume(ctx, c, node, v, how, attached)
	})
	return cmd
}
