package connect

import (
	"fmt"
	"strings"

	"github.com/isergate/isergate/gateway/api"
)

// Names of hosts, volumes and snapshots need no quoting in a shell.

// Change is what a named host's steps are made from.
type Change struct {
	Name string         // one of the api.Change constants
	Disk api.Attachment // without its target and LUN after a detach
	Kind string         // one of api.HostKinds
	// Implied means that "host connect" uses Kind without being told.
	Implied bool
	// Shared means that another host can write to the disk. So that only one host grows a file system or
	// starts a guest, a resize counts only the hosts before this one, and a revert those of its kind after it.
	Shared bool
	// LastDisk means that the host has no disk left.
	LastDisk bool
	// XML is the result of DiskXML, if the kind has one.
	XML string
}

// Steps returns what a host needs for a change of one of its disks.
func Steps(c Change) (steps []api.HostStep) {
	switch c.Kind {
	case Multipath:
		steps = c.multipathSteps()
	case LibvirtMultipath, Libvirt:
		steps = c.libvirtSteps()
	case QEMU:
		steps = c.qemuSteps()
	default:
		steps = c.otherSteps()
	}
	for i := range steps {
		steps[i].Unverifiable = c.Name == api.ChangeRelease && !GuestsLogIn(c.Kind)
	}
	return steps
}

// StepsByHand returns the steps for the hosts of a volume that have no name.
func StepsByHand(change, naa string) []api.HostStep {
	if change != api.ChangeResize {
		return nil
	}
	return []api.HostStep{{
		Text:     "To grow the disk on a Linux host that was connected by hand, run this there, and then grow its file system.",
		Commands: "iscsiadm -m session --rescan\nmultipathd resize map 3" + naa + "    # with multipath only", OnHost: true,
	}}
}

// say returns a step without commands. In the text, {host} stands for the host's name.
func (c Change) say(text string) api.HostStep {
	return api.HostStep{Host: c.Disk.HostName, Text: strings.ReplaceAll(text, "{host}", c.Disk.HostName)}
}

func (c Change) onHost(text, commands string) api.HostStep {
	step := c.say(text)
	step.Commands, step.OnHost = commands, true
	return step
}

// connect returns a step that runs "host connect", followed by the rest of its line.
func (c Change) connect(text, rest string) api.HostStep {
	step := c.say(text)
	step.Commands = "isergate host connect " + c.Disk.HostName
	if !c.Implied {
		step.Commands += " --for " + c.Kind
	}
	step.Commands += rest
	return step
}

// script returns the step that runs the result of "host connect" on the host.
func (c Change) script(text string) api.HostStep {
	step := c.connect(text, " | ssh root@"+c.Disk.HostName+" sh")
	step.ConnectKind = c.Kind
	return step
}

func (c Change) removeDevices() api.HostStep {
	if c.LastDisk {
		return c.say(`Host {host} has no disk left. To remove its devices and logins, see "Disconnect a host" in the manual.`)
	}
	return c.script("Remove the disk's devices from {host}.")
}

func (c Change) multipathSteps() []api.HostStep {
	device := api.MultipathDevice(c.Disk.NAA)
	login := c.script("Connect {host}, which needs open-iscsi and multipath-tools.")
	switch c.Name {
	case api.ChangeCreate:
		return []api.HostStep{login, c.onHost("Then, to format and mount the disk, run this on {host}.", fmt.Sprintf(`DISK=%s
blkid -p $DISK || { cmp -n 1MiB $DISK /dev/zero && mkfs.ext4 $DISK; }
findmnt --fstab /srv/%s || echo "$DISK /srv/%[2]s ext4 %[3]s 0 2" >>/etc/fstab
findmnt $DISK /srv/%[2]s || mount $DISK`, device, c.Disk.Volume, api.MountOptions))}
	case api.ChangeResize:
		steps := []api.HostStep{c.script("Grow the device on {host}.")}
		if c.Shared || c.Disk.ReadOnly {
			return steps
		}
		return append(steps, c.onHost("Then, to grow an ext4 file system on it, run this on {host}.", "resize2fs "+device))
	case api.ChangeRelease:
		return []api.HostStep{c.onHost("Stop what uses the disk, and unmount it on {host}.", "umount "+device)}
	case api.ChangeRevert:
		return []api.HostStep{c.script("Replace the disk's old devices on {host}."), c.onHost("Then mount it on {host}.", "mount "+device)}
	case api.ChangeDetach:
		return []api.HostStep{c.say("On {host}, unmount the disk if it is still mounted, and remove its line from /etc/fstab."), c.removeDevices()}
	}
	return []api.HostStep{login, c.say("The disk then is " + device + ".")}
}

const growInGuest = "Then grow the partition and the file system in the guest."

// libvirtSteps takes the guest to have its volume's name.
func (c Change) libvirtSteps() []api.HostStep {
	const otherName = " Change the guest's name if it differs from the volume's."
	guest, kernel := c.Disk.Volume, c.Kind == LibvirtMultipath
	inGuest := c.say(growInGuest)
	switch c.Name {
	case api.ChangeResize:
		if kernel {
			return []api.HostStep{c.script("Grow the device on {host}, and the disk of its running guest."), inGuest}
		}
		// The command finds the disk by its source, because it would shrink another one.
		resize := fmt.Sprintf(`virsh blockresize %s "$(virsh domblklist %[1]s | awk '$2 == "%s/%d" { print $1 }')" %dB`, guest, c.Disk.Target, c.Disk.LUN, c.Disk.SizeBytes)
		return []api.HostStep{c.onHost("If the guest runs on {host}, grow its disk there."+otherName, resize), inGuest}
	case api.ChangeRelease:
		return []api.HostStep{c.onHost(`If the guest runs on {host}, shut it down there, and wait until it is "shut off".`+otherName,
			fmt.Sprintf("virsh shutdown %s\nvirsh domstate %[1]s", guest))}
	case api.ChangeRevert:
		var steps []api.HostStep
		if kernel {
			steps = append(steps, c.script("Replace the disk's old devices on {host}."))
		}
		if c.Shared {
			return steps
		}
		const start = "Start the guest, on one hypervisor only, such as {host}. The flag discards any saved memory, which would corrupt the disk."
		return append(steps, c.onHost(start+otherName, "virsh start "+guest+" --force-boot"))
	case api.ChangeDetach:
		undefine := c.say(`On {host}, remove the disk from its guest with "virsh detach-disk GUEST DEVICE --persistent". "virsh domblklist GUEST" lists the devices.`)
		if kernel {
			return []api.HostStep{undefine, c.removeDevices()}
		}
		return []api.HostStep{undefine}
	}
	login := c.script("Give libvirt on {host} the host's CHAP secret.")
	if kernel {
		login = c.script("Connect {host}, which needs open-iscsi and multipath-tools.")
	}
	if kernel && c.Shared {
		return []api.HostStep{login, c.say("The disk has the same device on each hypervisor, so its guest can migrate to {host}. Never run the guest twice.")}
	}
	attach := c.connect("Then give the disk to its guest."+otherName+" If the guest already has a vda, add --device vdb before the pipe.",
		fmt.Sprintf(" --volume %s | ssh root@%s virsh attach-device %s /dev/stdin --persistent", diskName(c.Disk), c.Disk.HostName, guest))
	attach.XML = c.XML
	return []api.HostStep{login, attach}
}

func (c Change) qemuSteps() []api.HostStep {
	switch c.Name {
	case api.ChangeResize:
		text := fmt.Sprintf(`If the guest runs, grow its disk in QEMU's monitor on {host}. For DRIVE, take the name that "info block" shows for LUN %d.`, c.Disk.LUN)
		return []api.HostStep{c.onHost(text, fmt.Sprintf("block_resize DRIVE %dB", c.Disk.SizeBytes)), c.say(growInGuest)}
	case api.ChangeRelease:
		return []api.HostStep{c.say("On {host}, shut down the guest that has the disk, and wait until its QEMU has ended.")}
	case api.ChangeRevert:
		if c.Shared {
			return nil
		}
		return []api.HostStep{c.say("Boot the guest with its unchanged QEMU options, on one hypervisor only, such as {host}. Do not resume it from saved memory.")}
	case api.ChangeDetach:
		return []api.HostStep{c.say("On {host}, remove the disk from its guest's QEMU options.")}
	}
	return []api.HostStep{c.connect("Print QEMU's options for the disk, and use them on {host}.", " --volume "+diskName(c.Disk))}
}

// otherSteps is for the hosts whose devices no script of ours manages.
func (c Change) otherSteps() []api.HostStep {
	rescan := map[string]string{"linux": "iscsiadm -m session --rescan", "esxi": "esxcli storage core adapter rescan --all", "windows": "Update-HostStorageCache"}[c.Kind]
	switch c.Name {
	case api.ChangeResize:
		return []api.HostStep{c.onHost("Scan the disks on {host}, and then grow the file system.", rescan)}
	case api.ChangeRelease:
		return []api.HostStep{c.say("On {host}, stop what uses the disk, unmount it, and remove its device.")}
	case api.ChangeRevert:
		return []api.HostStep{c.onHost("The disk's old device is refused. Remove it on {host}, and then scan for the new one.", rescan)}
	case api.ChangeDetach:
		return []api.HostStep{c.say("Remove the disk's device on {host}.")}
	}
	return []api.HostStep{
		c.connect("If {host} is not logged in yet, print its commands, and run them there.", ""),
		c.onHost("Then scan on {host} for the disk with the identifier "+c.Disk.NAA+".", rescan),
	}
}
