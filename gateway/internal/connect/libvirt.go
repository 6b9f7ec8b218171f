package connect

import (
	"fmt"
	"html"
	"net"
	"regexp"
	"strings"

	"github.com/isergate/isergate/gateway/api"
)

// serialLength is all that a virtio disk passes to its guest.
const serialLength = 20

// serial returns the serial number of a guest's disk. Like the NAA, it survives a rename and a revert,
// is the same on each hypervisor, and differs for each clone.
func serial(naa string) string { return naa[max(0, len(naa)-serialLength):] }

// DiskXML returns libvirt's definition of a disk, for a host of the kind Libvirt or LibvirtMultipath.
func DiskXML(kind string, h Host, d api.Attachment, device string) string {
	if kind == Libvirt {
		return networkDisk(h, d, device)
	}
	return diskXML("block", " io='native'", fmt.Sprintf("  <source dev='%s'/>\n", api.MultipathDevice(d.NAA)), d, device)
}

func networkDisk(h Host, d api.Attachment, device string) string {
	host, port, _ := net.SplitHostPort(h.onlyPortal()) // portals are validated
	source := fmt.Sprintf("  <source protocol='iscsi' name='%s/%d'>\n    <host name='%s' port='%s'/>\n", h.Target.Name, d.LUN, html.EscapeString(host), port)
	if h.Floating == "" {
		source += "    <!-- There is no failover: the guest stops while this node is down. -->\n"
	}
	if user := h.ACL.CHAPUser; user != "" {
		source += fmt.Sprintf("    <auth username='%s'><secret type='iscsi' usage='%s'/></auth>\n", html.EscapeString(user), h.Target.Name)
	}
	if h.Initiator != "" {
		source += fmt.Sprintf("    <initiator><iqn name='%s'/></initiator>\n", html.EscapeString(h.Initiator))
	}
	return diskXML("network", "", source+"  </source>\n", d, device)
}

// diskXML bypasses the hypervisor's cache, which a live migration requires. An error pauses the guest,
// whose file systems would otherwise turn read-only.
func diskXML(kind, driverOptions, source string, d api.Attachment, device string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "<disk type='%s' device='disk'>\n", kind)
	fmt.Fprintf(&b, "  <driver name='qemu' type='raw' cache='none'%s discard='unmap' error_policy='stop' rerror_policy='stop'/>\n", driverOptions)
	fmt.Fprintf(&b, "%s  <target dev='%s' bus='virtio'/>\n  <serial>%s</serial>\n", source, device, serial(d.NAA))
	if d.BlockSize > 512 {
		fmt.Fprintf(&b, "  <blockio logical_block_size='%d' physical_block_size='%[1]d'/>\n", d.BlockSize)
	}
	if d.ReadOnly {
		b.WriteString("  <readonly/>\n")
	}
	return b.String() + "</disk>\n"
}

var notAlphanumeric = regexp.MustCompile(`[^A-Za-z0-9]`)

// guestVariable returns the shell variable that names a disk's guest. No two disks have the same one.
func guestVariable(d api.Attachment) string {
	name := diskName(d)
	variable := "DOMAIN_" + notAlphanumeric.ReplaceAllString(name, "_")
	if strings.ContainsAny(name, "._@") {
		variable += "_" + serial(d.NAA)
	}
	return variable
}

func diskName(d api.Attachment) string { return api.LUN{Volume: d.Volume, Snapshot: d.Snapshot}.Disk() }
