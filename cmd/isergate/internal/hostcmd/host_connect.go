package hostcmd

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func hostConnectCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "connect HOST", Short: "Print the script that connects a host to its volumes", Args: cobra.ExactArgs(1),
		Long: `Print the script that connects a host to its attached volumes. It contains the host's CHAP secret.

The default is for Linux with open-iscsi and multipath-tools. It sets up multipath and a udev rule, and
logs in to every node now and at each boot, for as long as that takes. It adds new disks, grows resized
ones, removes detached ones, and prints each disk's device. It fails if a disk has no working path.
It formats nothing, and refuses to run on another host. Run it again after any such change, and after
adding or removing a node.

The script uses the host's transport, which --transport sets, and moves a connected host to it one path
at a time. "--for linux-iser" means "--transport iser". The other kinds use TCP.

Without --for, the commands are for the kind that "isergate host set" has stated, if any. For a hypervisor,
--volume prints only what a guest needs to use that disk: libvirt's XML, or QEMU's options.`,
	}
	kind := cmd.Flags().String("for", "multipath", "`KIND` of host: "+strings.Join(api.HostKinds(), ", ")+", linux-iser")
	transport := cmd.Flags().String("transport", "", "store this `TRANSPORT` for the host, and use it: iser or tcp")
	volume := cmd.Flags().String("volume", "", "print only the definition of this `VOLUME` for a guest")
	device := cmd.Flags().String("device", "", "`NAME` of that disk in libvirt's XML (default vda)")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		r := api.ConnectHost{Transport: *transport, Volume: *volume, Device: *device}
		if cmd.Flags().Changed("for") {
			r.Kind = *kind
		}
		script, err := node.ConnectHost(ctx, args[0], r)
		if err != nil {
			return err
		}
		if script.Warning != "" {
			c.Warn("%s", script.Warning)
		}
		return c.Print(script, func(w io.Writer) { fmt.Fprint(c.Stdout, script.Text) }) // a table would expand tabs
	})
	return cmd
}
