// Package hostcmd has the commands that give hosts access: host, target, lun, acl and session.
package hostcmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func HostCommand(c *cli.Env) *cobra.Command {
	remove := &cobra.Command{
		Use: "remove HOST", Short: "Forget a host that has no attached volume", Args: cobra.ExactArgs(1),
		Long: `Forget the name of a host that has no attached volume. Access that was granted with "isergate acl add" stays.`,
		RunE: c.Acts((*api.Client).RemoveHost, "Host %s removed."),
	}
	return cli.Group("host", "Name hosts, and connect them to their volumes", hostAddCommand(c), hostListCommand(c), hostShowCommand(c), hostSetCommand(c), hostConnectCommand(c), remove)
}

// printTransportStep says how a host gets to the transport that was just stated.
func printTransportStep(w io.Writer, h api.Host) {
	switch {
	case h.Name == "":
		fmt.Fprintln(w, `To move its paths, change the option of its driver, or run the script of "isergate host connect" there.`)
	case !slices.Contains([]string{"", "multipath", "libvirt-multipath"}, cmp.Or(h.Kind, h.ConnectedAs)):
		fmt.Fprintf(w, "To print its commands: isergate host connect %s --for %s\n", h.Name, cmp.Or(h.Kind, h.ConnectedAs))
	case len(h.Volumes) == 0:
		fmt.Fprintf(w, "Once it has a disk, connect it: isergate host connect %s | ssh root@%[1]s sh\n", h.Name)
	default:
		fmt.Fprintf(w, "To move its paths: isergate host connect %s | ssh root@%[1]s sh\n", h.Name)
	}
}

const kindsHelp = `A host's kind decides what "host connect" prints, and the steps that follow a change of its disks:

  multipath          Linux with a path to every node; the default
  libvirt-multipath  a libvirt hypervisor that logs in the same way, and gives its disks to guests
  libvirt, qemu      a hypervisor on which each guest's QEMU logs in, over TCP
  linux              Linux with one path, over TCP
  esxi, windows      ESXi or Windows`
