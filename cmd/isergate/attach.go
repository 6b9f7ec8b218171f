package main

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

func (c *cli) volumeAttach() *cobra.Command {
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
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			r.LUN = lun()
			a, err := node.AttachVolume(ctx, args[0], args[1], r)
			if err != nil {
				return err
			}
			c.warnOfSourceInUse(ctx, node, args[0])
			c.warnOfOtherWriters(ctx, node, a)
			c.noteOtherLUNs(ctx, node, a)
			if a.FormerLUN != nil {
				c.note("the disk is now LUN %d, because a QEMU guest may still have LUN %d open, and would corrupt it. "+
					"To get that number back, make sure that the disk's guest is shut down, detach the disk, and attach it with --lun %[2]d", a.LUN, *a.FormerLUN)
			}
			return c.print(a, func(w io.Writer) {
				if printAttachment(w, a); a.HostName != "" {
					printHostSteps(w, a, false)
				}
			})
		}),
	}
	cmd.Flags().BoolVar(&r.Exclusive, "exclusive", false, "fail if the volume has another LUN, and allow none until the detach")
	cmd.Flags().BoolVar(&r.ReadOnly, "read-only", false, "refuse the host's writes")
	lun = lunFlag(cmd)
	cmd.Flags().Lookup("lun").Usage = "logical unit number (default: the disk's former one, that at its other hosts, or an unused one)"
	return cmd
}

// warnOfOtherWriters names the other hosts and targets that can write to a disk attached for writing.
func (c *cli) warnOfOtherWriters(ctx context.Context, node *api.Client, a api.Attachment) {
	if a.ReadOnly || a.Snapshot != "" {
		return
	}
	v, _ := node.Volume(ctx, a.VolumeUUID) // the disk is attached, with or without the warning
	var writers []string
	for _, m := range v.Mappings {
		switch {
		case m.ReadOnly || m.Target == a.Target:
		case m.Host == "":
			writers = append(writers, "the hosts of "+m.Target)
		default:
			writers = append(writers, hostOf(m.HostName, m.Host))
		}
	}
	if writers != nil {
		c.warn("%s can also write to volume %s. Two hosts that mount it will corrupt it, unless they use a cluster file system",
			shortList(writers), a.Volume)
	}
}

// noteOtherLUNs names the hosts that have an attached disk at another number.
func (c *cli) noteOtherLUNs(ctx context.Context, node *api.Client, a api.Attachment) {
	all, _ := node.Attachments(ctx, a.VolumeUUID, "") // the disk is attached, with or without the note
	var others []string
	for _, other := range all {
		if other.Snapshot == a.Snapshot && other.LUN != a.LUN {
			others = append(others, fmt.Sprintf("LUN %d at %s", other.LUN, hostOf(other.HostName, other.Host)))
		}
	}
	if others != nil {
		c.note("the disk is LUN %d at %s, but %s. ESXi needs equal numbers for a shared disk: detach it, and attach it with a --lun that is free at each host",
			a.LUN, hostOf(a.HostName, a.Host), shortList(others))
	}
}

func printAttachment(w io.Writer, a api.Attachment) {
	row(w, "Target", a.Target)
	row(w, "LUN", a.LUN)
	row(w, "Device", "/dev/disk/by-id/wwn-0x"+a.NAA)
	row(w, "Access", accessOf(a))
	for _, p := range a.Portals {
		note := strings.Join(p.Transports, ", ")
		if len(p.Fabrics) > 0 {
			note += "; iSER over " + strings.Join(p.Fabrics, " or ")
		}
		if !p.Online {
			note += "; offline"
		}
		row(w, "Portal", fmt.Sprintf("%s (%s)", p.Address, note))
	}
	if a.CHAP == nil {
		return
	}
	row(w, "CHAP user", a.CHAP.User)
	row(w, "CHAP secret", a.CHAP.Secret)
	if a.CHAP.MutualUser != "" {
		row(w, "Mutual user", a.CHAP.MutualUser)
		row(w, "Mutual secret", a.CHAP.MutualSecret)
	}
}

func accessOf(a api.Attachment) string {
	access := "shared"
	if a.Exclusive {
		access = "exclusive"
	}
	if a.ReadOnly {
		access += ", read-only"
	}
	return access
}

func (c *cli) volumeDetach() *cobra.Command {
	cmd := &cobra.Command{
		Use: "detach NAME {HOST | --all}", Short: "End a host's access to a volume, even while it is writing", Args: cobra.RangeArgs(1, 2),
		Long: `End a host's access to a volume. Its commands in flight are aborted, and it cannot write once the command
has succeeded. If the host is running, unmount the disk and remove the device there first. LUNs that
were made with "isergate lun map" are not affected.`,
	}
	all := cmd.Flags().Bool("all", false, "detach the volume from all hosts")
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) (err error) {
		var done api.Detached
		switch {
		case *all == (len(args) == 2):
			return api.Errorf(api.CodeInvalid, "give either a host or --all")
		case *all:
			done, err = node.DetachAll(ctx, args[0])
		default:
			done, err = node.DetachVolume(ctx, args[0], args[1])
		}
		if err != nil {
			return err
		}
		return c.print(done, func(w io.Writer) {
			for _, a := range done.Removed {
				fmt.Fprintf(w, "Volume %s detached from %s.\n", args[0], hostOf(a.HostName, a.Host))
			}
			if len(done.Removed) == 0 {
				fmt.Fprintln(w, `There was no such attachment: see "isergate host list".`)
			}
		})
	})
	return cmd
}

func (c *cli) volumeAttachments() *cobra.Command {
	cmd := &cobra.Command{Use: "attachments [NAME]", Short: "List the hosts to which volumes are attached", Args: cobra.MaximumNArgs(1)}
	host := cmd.Flags().String("host", "", "only those of this host")
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		all, err := node.Attachments(ctx, strings.Join(args, ""), *host)
		if err != nil {
			return err
		}
		return c.print(all, func(w io.Writer) {
			row(w, "VOLUME", "HOST", "ACCESS", "TARGET", "LUN")
			for _, a := range all {
				row(w, api.LUN{Volume: a.Volume, Snapshot: a.Snapshot}.Disk(), hostOf(a.HostName, a.Host), accessOf(a), a.Target, a.LUN)
			}
		})
	})
	return cmd
}
