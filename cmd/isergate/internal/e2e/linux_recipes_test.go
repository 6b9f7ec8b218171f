package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab"
)

// One guest follows the manual's recipes for a host. Each part may use the disks of the earlier ones.
func TestLinuxRecipes(t *testing.T) {
	testtier.Lab.Only(t)
	testtier.System.Need(t, "as", "ld", "qemu-img", "dumpe2fs", "debugfs")
	t.Parallel()
	guest := bootMultipathHost(t, "lvm2", "fdisk", "systemd", "dbus", "dash", "libvirt-daemon", "libvirt-clients", "qemu-system-x86",
		"perl", "libio-socket-ssl-perl", "libjson-perl", "libjson-xs-perl")
	site, g := newDriverSite(t), newGateway(t)
	site.prepare(g)
	g.fixPortal()
	advertiseToGuest(g)
	g.start().run("host", "add", "db1", linuxInitiator)
	for _, part := range []struct {
		name string
		run  func(*recipeHost)
	}{
		{"Proxmox history", (*recipeHost).proxmoxHistory},
		{"block mirror", (*recipeHost).blockMirror},
		{"pvmove", (*recipeHost).pvmove},
		{"mount", (*recipeHost).mountDisks},
		{"one file", (*recipeHost).oneFile},
		{"freeze", (*recipeHost).freeze},
	} {
		t.Run(part.name, func(sub *testing.T) {
			g.t = sub
			defer func() { g.t = t }()
			part.run(&recipeHost{Guest: guest.On(sub), t: sub, site: site, gateway: g})
		})
	}
}

// pastTime returns a time at which the volume's history has all writes so far.
func (h *recipeHost) pastTime(volume string) string {
	h.gateway.run("volume", "wait", volume, "--level", "object")
	return time.Now().Format(time.RFC3339Nano)
}

// The parts of host.t stand in for qm, and make the calls that Proxmox makes to the plugin.
func (h *recipeHost) proxmoxHistory() {
	const page, heading, disk = "hosts/proxmox.md", "Get a disk back from its history", "pve-vm-100-disk-0"
	h.site.install(h.Guest, proxmoxSource)
	functions := fmt.Sprintf(`
part() { env -C /run/driver LC_ALL=C perl -T -Ilib -It/lib t/host.t %s /run/ca.pem %s "$@"; }
qm() { part qm "$@"; }
holds() { dd if=/dev/isergate/gw/$1 bs=512 count=1 iflag=direct status=none | grep -a "^$2"; }
put() { echo $1 | dd of=/dev/isergate/gw/vm-100-disk-0 conv=fsync status=none; }
`, strings.ReplaceAll(h.site.urls(), "127.0.0.1", lab.Host), h.gateway.scopedToken("pve-", "1GiB"))
	blocks := sectionBlocks(h.t, page, heading)
	start := quotedCommand(h.t, page, heading, "qm start")
	h.Run(functions + "part history-disk\n" + start + "put good")
	at := strings.NewReplacer("13:05", h.pastTime(disk))
	h.Run(functions + "put damaged")
	refusal := h.gateway.try("volume", "revert", disk, "--at", at.Replace("13:05"))
	if refusal.code != exitFailed {
		h.t.Errorf("the revert of a disk in use exits with %d", refusal.code)
	}
	mentions(h.t, refusal.stderr, "in use by host db1", "isergate volume detach "+disk+" db1")

	h.onGateway(at.Replace(blocks[2]))
	mentions(h.t, h.Run(functions+quotedCommand(h.t, page, heading, "qm disk rescan")), "gw:vm-100-disk-9")
	h.Run(functions + start + "holds vm-100-disk-9 good; holds vm-100-disk-0 damaged")

	h.Run(functions + blocks[0])
	mentions(h.t, h.onGateway(at.Replace(blocks[1])), "To undo the revert")
	h.Run(functions + start + "holds vm-100-disk-0 good\n" + blocks[0])
}

// mountDisks mounts ext4 on the volume db, and XFS on a partition of db-log.
func (h *recipeHost) mountDisks() {
	h.onGateway(`
isergate volume create db --size 64MiB --history 1h --host db1
isergate volume create db-log --size 320MiB --host db1
isergate host connect db1 | ssh root@db1 sh`)
	log := h.gateway.show("db-log").NAA
	h.Run(h.withDisk(fmt.Sprintf(`
mkfs.ext4 -q $DISK
mount -o X-mount.mkdir $DISK /srv/db
echo , | sfdisk -q --no-reread --no-tell-kernel %s
partition=/dev/disk/by-id/dm-uuid-part1-mpath-3%s
until_true 60 test -e $partition
mkfs.xfs -q $partition
mount -o X-mount.mkdir $partition /srv/db-log`, mapOf(log), log)))
}

// Each clone is mounted beside its original, with a file that only its journal knows of. The
// clones get the same LUN, so each one depends on the cleanup after the one before.
func (h *recipeHost) oneFile() {
	const page, inventory = "recover/files.md", "ls /sys/block /dev/mapper; grep ^/ /etc/multipath/wwids"
	mounts, cleanup := sectionBlocks(h.t, page, "Mount it"), sectionBlocks(h.t, page, "Copy the file, and clean up")
	before := h.Run(inventory)
	for i, c := range []struct{ volume, mount, replayed string }{
		{"db", "/srv/db", "recovery complete"},
		{"db-log", "/srv/db-log", "Ending recovery"},
		{"data", "/mnt/data", "recovery complete"},
	} {
		h.Run(fmt.Sprintf("cd %s; echo from %s >report.txt; sync report.txt .", c.mount, c.volume))
		source := c.volume + "@s old"
		if c.volume == "db" {
			source = "db old --at " + h.pastTime("db")
		} else {
			h.gateway.run("snapshot", "create", c.volume, "s")
		}
		h.Run(fmt.Sprintf("cd %s; rm report.txt; sync .; dmesg -C", c.mount))

		h.follow(sectionBlocks(h.t, page, "Attach a clone"), "db old --at 13:05", source)
		h.follow([]string{quotedCommand(h.t, page, "Mount it", "lsblk"), mounts[i], cleanup[0]})
		if c.volume == "data" {
			h.Run(quotedCommand(h.t, page, "Copy the file, and clean up", "vgchange"))
		}
		h.follow(cleanup[1:])
		mentions(h.t, h.Run("cat /srv/db/report.txt; rm /srv/db/report.txt; dmesg"), "from "+c.volume+"\n", c.replayed)
		if after := h.Run(inventory); after != before {
			h.t.Fatalf("after %s, the host has\n%s\ninstead of\n%s", c.volume, after, before)
		}
	}
	h.gateway.fails(exitFailed, "no volume", "volume", "show", "old")
	h.Run("vgck data; touch /mnt/data/still-writable")
}
