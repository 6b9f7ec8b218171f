package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

func (c *cli) host() *cobra.Command {
	remove := &cobra.Command{
		Use: "remove HOST", Short: "Forget a host that has no attached volume", Args: cobra.ExactArgs(1),
		Long: `Forget the name of a host that has no attached volume. Access that was granted with "isergate acl add" stays.`,
		RunE: c.acts((*api.Client).RemoveHost, "Host %s removed."),
	}
	return group("host", "Name hosts, and connect them to their volumes", c.hostAdd(), c.hostList(), c.hostShow(), c.hostSet(), c.hostConnect(), remove)
}

func (c *cli) hostList() *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List hosts with their volumes and paths, or rank them by load", Args: cobra.NoArgs}
	by := addSortFlag(cmd, "iops", "throughput")
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
		hosts, err := node.Hosts(ctx)
		if err != nil {
			return err
		}
		if by.measure != "" {
			return c.printRankedHosts(hosts, by)
		}
		return c.print(hosts, func(w io.Writer) {
			row(w, "HOST", "INITIATOR", "SESSIONS", "VOLUMES", "PATHS", "TRANSPORT")
			for _, h := range hosts {
				row(w, dash(h.Name), h.Initiator, h.Sessions, shortList(h.Volumes), pathSummary(h.Paths), transportSummary(h))
			}
		})
	})
	return cmd
}

func (c *cli) hostShow() *cobra.Command {
	type details struct {
		api.Host
		Attachments []api.Attachment `json:"attachments"`
	}
	find := func(node *api.Client, ctx context.Context, name string) (details, error) {
		hosts, err := node.Hosts(ctx)
		if err != nil {
			return details{}, err
		}
		for _, h := range hosts {
			if hostOf(h.Name, h.Initiator) == name || strings.EqualFold(h.Initiator, name) {
				attached, err := node.Attachments(ctx, "", h.Initiator)
				return details{h, attached}, err
			}
		}
		return details{}, api.Errorf(api.CodeNotFound, `there is no host %.80q: see "isergate host list"`, name).Because(api.ReasonHostNotFound)
	}
	return &cobra.Command{
		Use: "show HOST", Short: "Show a host's volumes, and its path through each server", Args: cobra.ExactArgs(1),
		RunE: showsNamed(c, find, func(w io.Writer, h details) {
			row(w, "Name", dash(h.Name))
			row(w, "Initiator", h.Initiator)
			row(w, "Volumes", list(h.Volumes))
			row(w, "Sessions", h.Sessions)
			row(w, "Transport", cmp.Or(h.Transport, "not stated"))
			for _, p := range h.Paths {
				row(w, "Path through "+p.NodeName, describePath(p))
			}
			for _, a := range h.Attachments {
				row(w, "Disk "+api.LUN{Volume: a.Volume, Snapshot: a.Snapshot}.Disk(), fmt.Sprintf("%s, LUN %d of %s", accessOf(a), a.LUN, a.Target))
			}
		}),
	}
}

func (c *cli) hostAdd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "add HOST INITIATOR", Short: "Give a host a name", Args: cobra.ExactArgs(2),
		Long: `Give a host a name, which the host and volume commands accept in place of its initiator name. On Linux,
INITIATOR is in /etc/iscsi/initiatorname.iscsi. The host has no access until a volume is attached to it.`,
	}
	rename := cmd.Flags().Bool("rename", false, "replace the name that this initiator already has")
	transport := cmd.Flags().String("transport", "", "`TRANSPORT` that the host is meant to use: iser or tcp")
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		initiator := strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(args[1]), "InitiatorName="))
		if hasPastedSpace(args[1]) {
			c.note("the space is left out: if it is part of the initiator name, write it as %%20")
		}
		before, _ := node.Hosts(ctx) // only for the wording
		h, err := node.AddHost(ctx, args[0], api.AddHost{Initiator: initiator, Rename: *rename, Transport: *transport})
		if err != nil {
			return err
		}
		if slices.ContainsFunc(before, func(old api.Host) bool { return old.Name == h.Name }) {
			return c.printUnchanged(h, "Host %s is already %s.", h.Name, h.Initiator)
		}
		return c.print(h, func(w io.Writer) {
			fmt.Fprintf(w, "Host %s is %s.\n", h.Name, h.Initiator)
			if len(h.Volumes) == 0 {
				fmt.Fprintf(w, "To give it a disk: isergate volume create NAME --size SIZE --host %s\n", h.Name)
			} else if *transport != "" {
				printTransportStep(w, h)
			}
		})
	})
	return cmd
}

func (c *cli) hostSet() *cobra.Command {
	cmd := &cobra.Command{
		Use: "set HOST --transport TRANSPORT", Short: "State whether a host is meant to use iSER or TCP", Args: cobra.ExactArgs(1),
		Long: `State the transport that a host is meant to use. A path on the other one then opens a problem. The host's
sessions stay as they are until you run the script of "isergate host connect" there.`,
	}
	transport := cmd.Flags().String("transport", "", "`TRANSPORT` of the host: iser, tcp, or "+api.NoTransport+" to state none")
	_ = cmd.MarkFlagRequired("transport") // the flag exists
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		h, err := node.ChangeHost(ctx, args[0], api.ChangeHost{Transport: *transport})
		if err != nil {
			return err
		}
		return c.print(h, func(w io.Writer) {
			name := printable(hostOf(h.Name, h.Initiator))
			if h.Transport == "" {
				fmt.Fprintf(w, "Host %s has no stated transport.\n", name)
				return
			}
			fmt.Fprintf(w, "Host %s is meant to use %s.\n", name, api.TransportName(h.Transport))
			printTransportStep(w, h)
		})
	})
	return cmd
}

// printTransportStep says how a host gets to the transport that was just stated.
func printTransportStep(w io.Writer, h api.Host) {
	switch {
	case h.Name == "":
		fmt.Fprintln(w, `To move its paths, change the option of its driver, or run the script of "isergate host connect" there.`)
	case len(h.Volumes) == 0:
		fmt.Fprintf(w, "Once it has a disk, connect it: isergate host connect %s | ssh %[1]s sh\n", h.Name)
	default:
		fmt.Fprintf(w, "To move its paths: isergate host connect %s | ssh %[1]s sh\n", h.Name)
	}
}

func (c *cli) hostConnect() *cobra.Command {
	cmd := &cobra.Command{
		Use: "connect HOST", Short: "Print the script that connects a host to its volumes", Args: cobra.ExactArgs(1),
		Long: `Print the script that connects a host to its attached volumes. It contains the host's CHAP secret.

The default is for Linux with open-iscsi and multipath-tools. It sets up multipath and a udev rule, and
logs in to every node now and at each boot, for as long as that takes. It adds new disks, grows resized
ones, removes detached ones, and prints each disk's device. It fails if a disk has no working path.
It formats nothing, and refuses to run on another host. Run it again after any such change, and after
adding or removing a node.

The script uses the host's transport, which --transport sets, and moves a connected host to it one path
at a time. "--for linux-iser" means "--transport iser". The other kinds use TCP.`,
	}
	kind := cmd.Flags().String("for", "multipath", "`KIND` of host: "+strings.Join(api.ConnectKinds(), ", "))
	transport := cmd.Flags().String("transport", "", "store this `TRANSPORT` for the host, and use it: iser or tcp")
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		script, err := node.ConnectHost(ctx, args[0], api.ConnectHost{Kind: *kind, Transport: *transport})
		if err != nil {
			return err
		}
		if script.Warning != "" {
			c.warn("%s", script.Warning)
		}
		return c.print(script, func(w io.Writer) { fmt.Fprint(c.stdout, script.Text) }) // a table would expand tabs
	})
	return cmd
}

// hostFlag is the host to which a new volume is attached, or empty.
type hostFlag struct{ host string }

func addHostFlag(cmd *cobra.Command) *hostFlag {
	f := new(hostFlag)
	cmd.Flags().StringVar(&f.host, "host", "", "attach the volume to this `HOST`, and print what to run there")
	return f
}

// check refuses an unknown host before the volume exists.
func (f *hostFlag) check(ctx context.Context, node *api.Client) (err error) {
	if f.host != "" {
		_, err = node.Attachments(ctx, "", f.host)
	}
	return err
}

// attach attaches a new volume and updates it. It returns nil if the flag was not given.
func (f *hostFlag) attach(ctx context.Context, node *api.Client, v *api.Volume) (*api.Attachment, error) {
	if f.host == "" {
		return nil, nil
	}
	a, err := node.AttachVolume(ctx, v.UUID, f.host, api.AttachVolume{})
	if err != nil {
		return nil, fmt.Errorf(`volume %s was created, but not attached: %w: run "isergate volume attach %[1]s %[3]s"`, v.Name, err, f.host)
	}
	if now, err := node.Volume(ctx, v.UUID); err == nil { // otherwise the reply only lacks the mapping
		v.Mappings = now.Mappings
	}
	return &a, nil
}

// hostOf returns the name of a host, or else its initiator name.
func hostOf(name, initiator string) string { return cmp.Or(name, initiator) }
