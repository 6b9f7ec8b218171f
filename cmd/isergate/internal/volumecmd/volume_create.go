package volumecmd

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func volumeCreateCommand(c *cli.Env) *cobra.Command {
	cmd := c.WithDetails(&cobra.Command{
		Use: "create NAME --size SIZE", Short: "Create a volume, with --host as a disk of that host", Args: cobra.ExactArgs(1),
		Long: "Create a volume. With --host, attach it to a host from \"isergate host add\", and print what to run there.\n\n" + durabilityHelp,
	})
	host, repeat := addHostFlag(cmd), cmdshared.AddIfNotExists(cmd, "volume")
	flags := addCreateFlags(cmd, "1MiB to 64TiB, thin; for example 10GiB")
	if err := cmd.MarkFlagRequired("size"); err != nil {
		panic(err) // the flag is defined above
	}
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		if err := host.check(ctx, node); err != nil {
			return err
		}
		r := flags.request(ctx, node, args[0])
		if *repeat {
			if v, err := node.Volume(ctx, r.Name); err == nil && v.UnfinishedImport == nil {
				checkEncryption(ctx, c, node, v, flags.encrypt)
				r.Encrypt = r.Encrypt || v.Encoding.Encrypted && !flags.encrypt.declined() // the default may have changed since
				return repeatVolume(ctx, c, node, v, r, host)
			} else if err != nil && api.CodeOf(err) != api.CodeNotFound {
				return err
			}
		}
		imports := findImports(ctx, node, r.Name)
		v, err := node.CreateVolume(ctx, r)
		if err != nil {
			return err
		}
		imports.warnIfDisplaced(ctx, c, node, v.Name, v.UUID)
		checkEncryption(ctx, c, node, v, flags.encrypt)
		attached, err := host.attach(ctx, node, &v)
		if err != nil {
			return err
		}
		c.NoteRounding(int64(flags.bytes.Size), v)
		return printNewVolume(ctx, c, node, v, "created", attached)
	})
	return cmd
}

// repeatVolume compares an existing volume with a request. It completes the steps that an interrupted
// run may have left: the history and the attachment.
func repeatVolume(ctx context.Context, c *cli.Env, node *api.Client, before api.Volume, r api.CreateVolume, host *hostFlag) (err error) {
	var disks []api.Attachment
	if host.host != "" {
		if disks, err = node.Attachments(ctx, before.UUID, host.host); err != nil {
			return err
		}
		disks = slices.DeleteFunc(disks, func(a api.Attachment) bool { return a.ReadOnly || a.Snapshot != "" })
		inUse := slices.ContainsFunc(before.Mappings, func(m api.Mapping) bool { return m.Host != "" || r.Target == "" })
		if len(disks) == 0 && inUse {
			return api.Errorf(api.CodeConflict, `volume %s already exists, and is attached to %s: choose another name, or use "isergate volume attach"`,
				r.Name, view.Mappings(before.Mappings, false)).Because(api.ReasonAlreadyExists)
		}
	}
	v, err := node.CreateVolume(api.Idempotent(ctx), r)
	if err != nil {
		return err
	}
	switch {
	case host.host != "" && len(disks) == 0:
		attached, err := host.attach(ctx, node, &v)
		if err != nil {
			return err
		}
		return printNewVolume(ctx, c, node, v, "already existed and is now set up", attached)
	case r.HistorySeconds != 0 && v.History.Seconds != before.History.Seconds:
		return printNewVolume(ctx, c, node, v, "already existed and now keeps a history of "+view.FormatSeconds(v.History.Seconds), nil)
	case len(disks) > 0:
		return cmdshared.PrintUnchanged(c, v, "Volume %s already exists, as %s on %s.", v.Name, api.MultipathDevice(v.NAA), host.host)
	}
	return cmdshared.PrintUnchanged(c, v, "Volume %s already exists.", v.Name)
}
