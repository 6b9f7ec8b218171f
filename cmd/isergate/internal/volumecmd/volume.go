// Package volumecmd has the command volume.
package volumecmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func VolumeCommand(c *cli.Env) *cobra.Command {
	return cli.Group("volume", "Create, change, protect and restore volumes",
		volumeCreateCommand(c), volumeListCommand(c), volumeCoverageCommand(c), volumeShowCommand(c),
		volumeResizeCommand(c), volumeRenameCommand(c), volumeMoveCommand(c), volumeReleaseCommand(c),
		volumeLabelCommand(c), volumeDeleteCommand(c), volumeSetCommand(c), volumePrefetchCommand(c),
		volumeWaitCommand(c), volumeGCCommand(c), volumeVerifyCommand(c), volumeRepairCommand(c),
		volumeAcceptLossCommand(c), volumeUnreserveCommand(c), volumeRestoreCommand(c), volumeImportCommand(c),
		volumeCancelImportCommand(c), volumeExportCommand(c), volumeCloneCommand(c), volumeFlattenCommand(c),
		volumeRevertCommand(c), cmdshared.RollbackCommand(c), volumeHistoryCommand(c), volumeAttachCommand(c),
		volumeDetachCommand(c), volumeAttachmentsCommand(c), volumeUndeleteCommand(c))
}

// createFlags are the flags of a command that creates a volume.
type createFlags struct {
	*settingFlags
	bytes   cli.SizeFlag
	block   cli.BlockFlag
	target  string
	lun     func() *int
	encrypt encryptFlag
}

func addCreateFlags(cmd *cobra.Command, sizeUsage string) *createFlags {
	f := &createFlags{block: 512, lun: cmdshared.LUNFlag(cmd), settingFlags: addSettingFlags(cmd)}
	cmd.Flags().Var(&f.bytes, "size", sizeUsage)
	cmd.Flags().Var(&f.block, "block-size", "logical block `SIZE`: 512 or 4K")
	cmd.Flags().StringVar(&f.target, "target", "", "map the volume to this target, creating the target if needed")
	f.encrypt = addEncryptFlag(cmd.Flags())
	return f
}

func (f *createFlags) request(ctx context.Context, node *api.Client, name string) api.CreateVolume {
	f.setLevels(f.durability.forNew())
	r := f.create()
	r.Name, r.SizeBytes, r.BlockSize = name, cli.WholeBlocks(int64(f.bytes.Size), int32(f.block)), int32(f.block)
	r.Target, r.LUN = f.target, f.lun()
	f.encrypt.apply(ctx, node, &r)
	return r
}

// printNewVolume says how a volume came about, and what its host needs, if it has one.
func printNewVolume(ctx context.Context, c *cli.Env, node *api.Client, v api.Volume, how string, attached *api.Attachment) error {
	warnOfUnmetPolicy(c, v)
	warnOfFewCopies(ctx, c, node, v)
	if v.BucketDownSince != nil {
		c.Warn("bucket unreachable for volume %s; writes stay in this node's journal until it is reachable: see \"isergate status\"", v.Name)
	}
	if v.BucketFullSince != nil {
		c.Warn("bucket full for volume %s; writes stay in this node's journal until it has room: see \"isergate status\"", v.Name)
	}
	return c.Print(v, func(w io.Writer) {
		fmt.Fprintf(w, "Volume %s (%s) of %s %s", v.Name, v.UUID, view.Size(v.SizeBytes), how)
		for _, m := range v.Mappings {
			if m.Host != "" {
				fmt.Fprintf(w, ", attached to %s", view.HostOf(m.HostName, m.Host))
			} else {
				fmt.Fprintf(w, ", LUN %d of %s", m.LUN, m.Target)
			}
		}
		fmt.Fprintf(w, ", with %s.\n", durabilityOf(c, v))
		if attached != nil && attached.HostName != "" {
			change := api.ChangeClone
			if how == "created" {
				change = api.ChangeCreate
			}
			cmdshared.PrintSteps(ctx, w, node, v.UUID, change, attached.HostName)
		} else if attached != nil {
			printAttachment(w, *attached, "")
		}
	})
}

// stateWord is the state, told apart from the policy of the same name: only with that are writes
// acknowledged below what was asked for.
func stateWord(v api.Volume) string {
	if v.State == "degraded" && v.Policy.OnUnmet != "degrade" {
		return "unmet"
	}
	return v.State
}

func policyOf(v api.Volume) string {
	text := fmt.Sprintf("ack=%s flush=%s on-unmet=%s", v.Policy.Ack, v.Policy.Flush, v.Policy.OnUnmet)
	if s := v.Policy.RecoveryPointSeconds; s > 0 {
		text += " recovery-point=" + view.FormatSeconds(s)
	}
	return text
}

// warnOfUnmetPolicy reports the new volumes that did not meet their policy in time, in one line.
func warnOfUnmetPolicy(c *cli.Env, volumes ...api.Volume) {
	var names []string
	var reason string
	for _, v := range volumes {
		if !v.ContractMet && v.Reason != "" {
			names, reason = append(names, v.Name), v.Reason
		}
	}
	if len(names) > 0 {
		c.Warn("the policy of %s is not met yet, so on-unmet applies to writes: %s: see \"isergate status\"", view.List(names), reason)
	}
}

// warnOfFewCopies corrects what a new volume's policy seems to promise. It counts nodes, because the
// volume's last replica joins a few seconds later.
func warnOfFewCopies(ctx context.Context, c *cli.Env, node *api.Client, v api.Volume) {
	if v.Policy.Flush != "quorum" || len(v.Replicas) >= 3 {
		return
	}
	cluster, err := node.Cluster(ctx)
	if err != nil {
		return // the volume exists, and "status" reports too few copies
	}
	if n := usableNodes(cluster); n < 3 {
		c.Warn("the policy quorum needs 3 nodes to survive a node failure, and only %s can hold volume %s: add nodes", units.Count(n, "node"), v.Name)
	}
}

// usableNodes counts the nodes that take replicas, or will once they have joined.
func usableNodes(cluster api.Cluster) (n int) {
	for _, x := range cluster.Nodes {
		if x.State != api.NodeDraining {
			n++
		}
	}
	return max(n, 1) // a standalone node
}
