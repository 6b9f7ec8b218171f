package volumecmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

// This file prints what to run on a Linux host after a change of its disks. Names of hosts, volumes
// and snapshots need no quoting in a shell.

func connectCommands(hosts ...string) (lines string) {
	for _, host := range hosts {
		lines += fmt.Sprintf("  isergate host connect %s | ssh root@%[1]s sh\n", host)
	}
	return lines
}

// namedHosts returns the hosts of a volume that have a name.
func namedHosts(v api.Volume) (hosts []string) {
	for _, m := range v.Mappings {
		if m.HostName != "" && !slices.Contains(hosts, m.HostName) {
			hosts = append(hosts, m.HostName)
		}
	}
	return hosts
}

// printHostSteps says what to run on a named host. Only a blank disk gets the commands that format it.
func printHostSteps(w io.Writer, a api.Attachment, blank bool) {
	device := api.MultipathDevice(a.NAA)
	fmt.Fprintf(w, "\nTo connect a Linux host that has open-iscsi and multipath-tools:\n%s", connectCommands(a.HostName))
	if !blank {
		fmt.Fprintf(w, "The disk then is %s.\n", device)
		return
	}
	fmt.Fprintf(w, `Then, to format and mount the disk, run on %s:
  DISK=%s
  blkid -p $DISK || { cmp -n 1MiB $DISK /dev/zero && mkfs.ext4 $DISK; }
  findmnt --fstab /srv/%s || echo "$DISK /srv/%[3]s ext4 %[4]s 0 2" >>/etc/fstab
  findmnt $DISK /srv/%[3]s || mount $DISK
`, a.HostName, device, a.Volume, api.MountOptions)
}

func printResizeSteps(w io.Writer, v api.Volume) {
	if hosts := namedHosts(v); hosts != nil {
		fmt.Fprintf(w, "To grow the disk on a Linux host:\n%sThen, to grow an ext4 file system on it, run on %s:\n  resize2fs %s\n",
			connectCommands(hosts...), hosts[0], api.MultipathDevice(v.NAA))
	}
	if slices.ContainsFunc(v.Mappings, func(m api.Mapping) bool { return m.HostName == "" }) {
		fmt.Fprintf(w, "To grow the disk on a Linux host that was connected by hand, run there, and then grow its file system:\n"+
			"  iscsiadm -m session --rescan\n  multipathd resize map %s    # with multipath only\n", "3"+v.NAA)
	}
}

// withRevertSteps adds to a refusal the steps that revert one disk of named hosts. They name the time
// exactly, because an age would move while the operator follows them.
func withRevertSteps(ctx context.Context, node *api.Client, refusal error, volume string, to api.RollbackVolume, ignoreOffline bool) error {
	all, _ := node.Attachments(ctx, volume, "") // the refusal has the first step
	var hosts []string
	var detach, attach string
	all = slices.DeleteFunc(all, func(a api.Attachment) bool { return a.Snapshot != "" })
	for _, a := range all {
		if a.HostName == "" {
			return refusal
		}
		hosts = append(hosts, a.HostName)
		detach += fmt.Sprintf("  isergate volume detach %s %s\n", a.Volume, a.HostName)
		attach += fmt.Sprintf("  isergate volume attach %s %s%s%s\n", a.Volume, a.HostName, flagIf(a.Exclusive, "--exclusive"), flagIf(a.ReadOnly, "--read-only"))
	}
	if hosts == nil {
		return refusal
	}
	state := "@" + to.Snapshot
	if to.At != nil {
		state = " --at " + view.Exactly(*to.At)
	}
	on, device := strings.Join(hosts, " and "), api.MultipathDevice(all[0].NAA)
	return view.StepsError{Err: refusal, Steps: fmt.Sprintf("\nTo revert this disk alone, stop what uses it, and run on %s:\n  umount %s\n", on, device) +
		fmt.Sprintf("Then run here:\n%s  isergate volume revert %s%s%s\n%s%s", detach, all[0].Volume, state, flagIf(ignoreOffline, "--ignore-offline"), attach, connectCommands(hosts...)) +
		fmt.Sprintf("Then run on %s:\n  mount %s\n", on, device)}
}

func flagIf(set bool, flag string) string {
	if set {
		return " " + flag
	}
	return ""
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
