package e2e

import (
	byteorder "encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab"
)

const guestPage = "start/first-guest.md"

// keeperImage writes a qcow2 image whose guest keeps writing and verifying its disk.
func keeperImage(t *testing.T, path string) {
	dir := t.TempDir()
	must(t, "as", "--32", "-o", dir+"/keeper.o", "testdata/keeper.asm")
	must(t, "ld", "-m", "elf_i386", "-Ttext", "0x7c00", "--oformat", "binary", "-o", dir+"/keeper.raw", dir+"/keeper.o")
	if err := os.Truncate(dir+"/keeper.raw", 64<<20); err != nil {
		t.Fatal(err)
	}
	must(t, "qemu-img", "convert", "-f", "raw", "-O", "qcow2", dir+"/keeper.raw", path)
}

// keeperState is sector 1 of such a disk.
type keeperState struct{ Writes, AtBoot, Failed uint16 }

// readKeeper returns the state of a volume or snapshot, after checking each of its writes.
func readKeeper(t *testing.T, g *gatewayProcess, disk string) (state keeperState) {
	t.Helper()
	const sector, first = 512, 2048
	path := filepath.Join(t.TempDir(), "disk.raw")
	g.run("volume", "export", disk, path)
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	data := make([]byte, 33<<20)
	if _, err := f.ReadAt(data, 0); err != nil {
		t.Fatal(err)
	}
	if _, err := byteorder.Decode(data[sector:], byteorder.LittleEndian, &state); err != nil || state.Failed != 0 {
		t.Fatalf("the guest of %s has seen an error or wrong data: %+v, %v", disk, state, err)
	}
	for n := range int(state.Writes) + 1 {
		if !slices.Equal(data[(first+n)*sector:][:sector], slices.Repeat([]byte{byte(n), byte(n >> 8)}, sector/2)) {
			t.Fatalf("%s lacks write %d of %d", disk, n, state.Writes)
		}
	}
	return state
}

// keeperFunctions watch a guest through the hypervisor's device in the variable of its name.
const keeperFunctions = `
word() { dd if=${!1} bs=512 skip=1 count=1 iflag=direct status=none | od -An -tu2 -j$((2 * $2)) -N2; }
passed() { [ $(word $1 0) -gt $2 ]; }
advance() { for guest; do until_true 280 passed $guest $(($(word $guest 0) + 5)); done; }
`

// The page's prerequisites: an RDMA adapter, libvirt with its default network, and an SSH key.
const prepareHypervisor = `
rnic
ln -s /proc/self/fd/0 /dev/stdin
modprobe -a tun bridge
ip link add br0 up type bridge
mkdir -p /root/.ssh /var/lib/libvirt/images
echo 'ssh-ed25519 AAAA root@kvm1' >/root/.ssh/id_ed25519.pub
` + startLibvirt + `
virsh net-create /dev/stdin <<<"<network><name>default</name><forward mode='bridge'/><bridge name='br0'/></network>"
`

// A hypervisor with the kernel's iSER initiator follows the page, and its guests keep their data through
// their owner's death. A boot sector stands in for Debian's image, and a script in the guest for ssh.
func TestLinuxFirstGuest(t *testing.T) {
	testtier.Lab.Only(t)
	testtier.System.Need(t, "as", "ld", "qemu-img")
	t.Parallel()
	guest := bootGuest(t, lab.Options{MemoryMiB: 3072, Packages: []string{
		"dash", "libvirt-daemon", "libvirt-clients", "qemu-system-x86", "virtinst", "cloud-image-utils",
	}})
	guest.Run(strings.Replace(startMultipath, "initiator", "initiator iqn.1993-08.org.debian:01:7be204d6", 1))
	guest.Run(prepareHypervisor)
	defer func() {
		if t.Failed() {
			t.Log(guest.Try("virsh list --all; tail /run/libvirtd.log /var/log/libvirt/qemu/*.log; multipath -ll"))
		}
	}()
	c := startNodes(t, "file://"+t.TempDir(), 3, nil, advertiseToGuest)
	h := &recipeHost{Guest: guest, t: t, site: &driverSite{dir: t.TempDir()}, gateway: c.all[0]}
	keeperImage(t, h.site.dir+"/debian-13-generic-amd64.qcow2")

	for _, heading := range []string{"Add the hypervisor", "Make a template, and clone it", "Start the guests"} {
		h.follow(sectionBlocks(t, guestPage, heading))
		t.Log("done:", heading)
	}
	functions := fmt.Sprintf("web=%s mail=%s%s", mapOf(h.gateway.show("web").NAA), mapOf(h.gateway.show("mail").NAA), keeperFunctions)
	run := func(script string) string { t.Helper(); return h.Run(functions + script) }
	if out := run("advance web mail; iscsiadm -m session"); strings.Count(out, "iser: ") != 3 || strings.Contains(out, "tcp: ") {
		t.Fatalf("the hypervisor lacks three iSER sessions:\n%s", out)
	}

	c.inSync("web", 3)
	c.inSync("mail", 3)
	for _, name := range []string{"web", "mail"} {
		owner := c.owner(name)
		owner.kill()
		run("advance web mail")
		owner.start()
		c.inSync("web", 3)
		c.inSync("mail", 3)
	}

	h.follow(sectionBlocks(t, guestPage, "Grow a disk"))
	mentions(t, run("advance web mail; virsh qemu-monitor-command web '{\"execute\":\"query-block\"}'"), fmt.Sprint(`"virtual-size":`, 10<<30+64<<20))

	revert := sectionBlocks(t, guestPage, "Take a snapshot, and revert to it")
	h.follow(revert[:1])
	run("advance web")
	mentions(t, h.gateway.try("volume", "revert", "web@before-upgrade").stderr, "in use by host kvm1", "virsh shutdown web")
	mentions(t, h.gateway.try("volume", "revert", "web@before-upgrade", "--released").stderr, "still being written")
	run("advance web")
	h.follow(revert[1:])
	run("advance web mail; virsh destroy web; virsh destroy mail")

	saved, web, mail := readKeeper(t, h.gateway, "web@before-upgrade"), readKeeper(t, h.gateway, "web"), readKeeper(t, h.gateway, "mail")
	if saved.Writes == 0 || web.AtBoot != saved.Writes || mail.AtBoot != 0 {
		t.Errorf("web must have booted from its snapshot, and mail only once: snapshot %+v, web %+v, mail %+v", saved, web, mail)
	}
	t.Logf("snapshot %+v, web %+v, mail %+v", saved, web, mail)
}
