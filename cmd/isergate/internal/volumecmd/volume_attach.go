package volumecmd

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func volumeAttachCommand(c *cli.Env) *cobra.Command {
	var r api.AttachVolume
	var lun func() *int
	cmd := &cobra.Command{
		Use: "attach NAME HOST", Short: "Give a host access to a volume, and print how it logs in", Args: cobra.ExactArgs(2),
		Long: `Give a host access to a volume, and print its target, LUN, portals and CHAP secret. HOST is a name from
"isergate host add", or an initiator name. Each host gets a target of its own, where it sees only its disks.
Repeating the command prints the same attachment. NAME may be VOLUME@SNAPSHOT.

If HOST is a name from "isergate host add", a disk that it had before gets its LUN back, if that is free and
no QEMU guest still has it open. Otherwise a shared disk gets the LUN that it has at its other hosts, unless
this host has used that number before. With --lun such a number is allowed. The host's old device at a reused
number is refused.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			r.LUN = lun()
			a, err := node.AttachVolume(ctx, args[0], args[1], r)
			if err != nil {
				return err
			}
			cmdshared.WarnOfSourceInUse(ctx, c, node, args[0])
			kinds := statedKinds(ctx, node, a)
			warnOfOtherWriters(ctx, c, node, a, kinds)
			if kind := kinds[a.Host]; kind == "" || kind == "esxi" {
				noteOtherLUNs(ctx, c, node, a)
			}
			if a.FormerLUN != nil {
				c.Note("the disk is now LUN %d, because a QEMU guest may still have LUN %d open, and would corrupt it. "+
					"To get that number back, make sure that the disk's guest is shut down, detach the disk, and attach it with --lun %[2]d", a.LUN, *a.FormerLUN)
			}
			return c.Print(a, func(w io.Writer) {
				if printAttachment(w, a, kinds[a.Host]); a.HostName != "" {
					cmdshared.PrintSteps(ctx, w, node, args[0], api.ChangeAttach, a.HostName)
				}
			})
		}),
	}
	cmd.Flags().BoolVar(&r.Exclusive, "exclusive", false, "fail if the volume has another LUN, and allow none until the detach")
	cmd.Flags().BoolVar(&r.ReadOnly, "read-only", false, "refuse the host's writes")
	lun = cmdshared.LUNFlag(cmd)
	cmd.Flags().Lookup("lun").Usage = "logical unit number (default: the disk's former one, that at its other hosts, or an unused one)"
	return cmd
}

func volumeAttachmentsCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "attachments [NAME]", Short: "List the hosts to which volumes are attached", Args: cobra.MaximumNArgs(1)}
	host := cmd.Flags().String("host", "", "only those of this host")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		all, err := node.Attachments(ctx, strings.Join(args, ""), *host)
		if err != nil {
			return err
		}
		return c.Print(all, func(w io.Writer) {
			view.Row(w, "VOLUME", "HOST", "ACCESS", "TARGET", "LUN")
			for _, a := range all {
				view.Row(w, api.LUN{Volume: a.Volume, Snapshot: a.Snapshot}.Disk(), view.HostOf(a.HostName, a.Host), view.AccessOf(a), a.Target, a.LUN)
			}
		})
	})
	return cmd
}

// warnOfOtherWriters names the other hosts and targets that can write to a disk attached for writing.
func warnOfOtherWriters(ctx context.Context, c *cli.Env, node *api.Client, a api.Attachment, kinds map[string]string) {
	if a.ReadOnly || a.Snapshot != "" {
		return
	}
	v, _ := node.Volume(ctx, a.VolumeUUID) // the disk is attached, with or without the warning
	var writers []string
	for _, m := range v.Mappings {
		switch {
		case m.ReadOnly || m.Target == a.Target:
		case kinds[a.Host] == "libvirt-multipath" && kinds[m.Host] == kinds[a.Host]: // so that the guest can migrate
		case m.Host == "":
			writers = append(writers, "the hosts of "+m.Target)
		default:
			writers = append(writers, view.HostOf(m.HostName, m.Host))
		}
	}
	if writers != nil {
		c.Warn("%s can also write to volume %s. Two hosts that mount it will corrupt it, unless they use a cluster file system",
			view.ShortList(writers), a.Volume)
	}
}

// statedKinds returns the kinds of hosts by initiator, if the disk was attached to a named one.
func statedKinds(ctx context.Context, node *api.Client, a api.Attachment) map[string]string {
	if a.HostName == "" {
		return nil
	}
	hosts, _ := node.Hosts(ctx) // without them, the output suits the default kind
	kinds := map[string]string{}
	for _, h := range hosts {
		kinds[h.Initiator] = h.Kind
	}
	return kinds
}

// noteOtherLUNs names the hosts that have an attached disk at another number.
func noteOtherLUNs(ctx context.Context, c *cli.Env, node *api.Client, a api.Attachment) {
	all, _ := node.Attachments(ctx, a.VolumeUUID, "") // the disk is attached, with or without the note
	var others []string
	for _, other := range all {
		if other.Snapshot == a.Snapshot && other.LUN != a.LUN {
			others = append(others, fmt.Sprintf("LUN %d at %s", other.LUN, view.HostOf(other.HostName, other.Host)))
		}
	}
	if others != nil {
		c.Note("the disk is LUN %d at %s, but %s. ESXi needs equal numbers for a shared disk: detach it, and attach it with a --lun that is free at each host",
			a.LUN, view.HostOf(a.HostName, a.Host), view.ShortList(others))
	}
}

func printAttachment(w io.Writer, a api.Attachment, kind string) {
	view.Row(w, "Target", a.Target)
	view.Row(w, "LUN", a.LUN)
	if kind == "" || kind == "linux" { // the steps of the other kinds say how to find the disk
		view.Row(w, "Device", "/dev/disk/by-id/wwn-0x"+a.NAA)
	}
	view.Row(w, "Access", view.AccessOf(a))
	for _, p := range a.Portals {
		note := strings.Join(p.Transports, ", ")
		if len(p.Fabrics) > 0 {
			note += "; iSER over " + strings.Join(p.Fabrics, " or ")
		}
		if !p.Online {
			note += "; offline"
		}
		view.Row(w, "Portal", fmt.Sprintf("%s (%s)", p.Address, note))
	}
	if a.CHAP == nil {
		return
	}
	view.Row(w, "CHAP user", a.CHAP.User)
	view.Row(w, "CHAP secret", a.CHAP.Secret)
	if a.CHAP.MutualUser != "" {
		view.Row(w, "Mutual user", a.CHAP.MutualUser)
		view.Row(w, "Mutual secret", a.CHAP.MutualSecret)
	}
}
