package e2e

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

const movingPage = "hosts/moving.md"

// startLibvirt runs libvirt in the guest, whose packages are only unpacked.
const startLibvirt = `
echo libvirt-qemu:x:101:101::/:/bin/false >>/etc/passwd
printf '%s\n' libvirt-qemu:x:101: kvm:x:102: >>/etc/group
mkdir -p /etc/libvirt
mount --bind /run /var/run
printf '%s\n' 'user="root"' 'group="root"' 'security_driver="none"' 'cgroup_controllers=[]' 'namespaces=[]' 'stdio_handler="file"' >/etc/libvirt/qemu.conf
rm /usr/bin/qemu-system-i386 # libvirt would probe it
trap '[ $? = 0 ] || cat /run/libvirtd.log' EXIT
setsid libvirtd </dev/null >/run/libvirtd.log 2>&1 &
until_true 60 test -S /run/libvirt/libvirt-sock
`

// startNestedGuest also runs vm1 from /root/vm1.qcow2.
const startNestedGuest = startLibvirt + `
cat >/run/vm1.xml <<'END'
<domain type='qemu'>
  <name>vm1</name><memory unit='MiB'>16</memory><os><type arch='x86_64'>hvm</type></os>
  <devices>
    <disk type='file'><driver type='qcow2'/><source file='/root/vm1.qcow2'/><target dev='vda' bus='virtio'/></disk>
    <serial type='file'><source path='/run/writes'/></serial>
    <controller type='usb' model='none'/><memballoon model='none'/>
  </devices>
</domain>
END
virsh define /run/vm1.xml
virsh start vm1
`

const nestedFunctions = `
writes() { stat -c %s /run/writes; }
passed() { [ $(writes) -gt $1 ]; }
advance() { until_true 200 passed $(($(writes) + 20)); }
`

// A virtual machine within the guest writes before, during and after its move to a multipath device.
func (h *recipeHost) blockMirror() {
	const heading, sector, sectors = "A libvirt guest", 512, 1 << 16
	t, dir := h.t, h.t.TempDir()
	raw := filepath.Join(dir, "disk.raw")
	must(t, "as", "--32", "-o", dir+"/writer.o", "testdata/writer.asm")
	must(t, "ld", "-m", "elf_i386", "-Ttext", "0x7c00", "--oformat", "binary", "-o", raw, dir+"/writer.o")
	want := make([]byte, sectors*sector)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want[:len(want)/2]) // the other half is a hole
	copy(want, fileText(t, raw))
	if err := os.WriteFile(raw, want, 0o600); err != nil {
		t.Fatal(err)
	}
	must(t, "qemu-img", "convert", "-f", "raw", "-O", "qcow2", raw, dir+"/vm1.qcow2")
	h.Upload(dir+"/vm1.qcow2", "/root/vm1.qcow2")
	h.Run(nestedFunctions + startNestedGuest + "advance")

	blocks := sectionBlocks(t, movingPage, heading)
	capacity := regexp.MustCompile(`Capacity: +(\d+)`).FindStringSubmatch(h.Run(quotedCommand(t, movingPage, heading, "virsh domblkinfo")))[1]
	h.follow(blocks[:1], "100GiB", capacity, "kvm1", "db1")

	// A first attempt is cancelled, and leaves old data in the volume.
	h.follow(blocks[1:], "--wait --verbose --pivot", "--bandwidth 1")
	h.Run(nestedFunctions + "advance\n" + quotedCommand(t, movingPage, heading, "virsh blockjob") + "advance")

	out := h.Run(nestedFunctions + "{\n" + h.withDisk(blocks[1]) + `} 2>&1 | {
	read -rd %
	echo "writes: $(writes)"
	while read -r line && [[ $line != *pivoted* ]]; do :; done
	echo "writes: $(writes)"
	cat
}
advance
virsh destroy vm1
sync
echo "writes: $(writes)"`)
	var writes []int // at the first progress report, at the switch, and at the end
	for _, m := range regexp.MustCompile(`writes: (\d+)`).FindAllStringSubmatch(out, -1) {
		n, _ := strconv.Atoi(m[1])
		writes = append(writes, n)
	}
	if len(writes) != 3 || writes[0] == writes[1] || !strings.Contains(out, h.disk) {
		t.Fatalf("the guest has not written during a move to %s:\n%s", h.disk, out)
	}
	t.Logf("writes: %d before the copy, %d during it, %d after it", writes[0], writes[1]-writes[0], writes[2]-writes[1])

	h.gateway.run("volume", "export", "vm1", dir+"/moved.raw")
	got := []byte(fileText(t, dir+"/moved.raw"))
	write := func(n int) { copy(want[n*4099%sectors*sector:], bytes.Repeat([]byte{byte(n), byte(n >> 8)}, sector/2)) }
	for n := range writes[2] {
		write(n + 1)
	}
	if !bytes.Equal(got, want) {
		write(writes[2] + 1) // it may have been in flight
	}
	if !bytes.Equal(got, want) {
		t.Error("the volume differs from the image with the guest's writes")
	}
	h.Run(nestedFunctions + "rm /root/vm1.qcow2; virsh start vm1; advance; virsh destroy vm1; kill $(</run/libvirtd.pid)")
}

// A file system takes synced writes during its move, and is then read without the old disk.
func (h *recipeHost) pvmove() {
	h.Run(`
modprobe loop
truncate -s 64M /run/old-disk
losetup /dev/loop0 /run/old-disk
vgcreate data /dev/loop0
lvcreate -l 100%FREE -n data data
mkfs.ext4 -q /dev/data/data
mount -o X-mount.mkdir /dev/data/data /mnt/data
head -c 16M /dev/urandom | tee /run/expected >/mnt/data/file
sync`)
	writer := h.Start(`
n=0 during=0
until [ -e /run/stop ]; do
	for file in /run/expected /mnt/data/file; do
		printf %-4096s $((n + 1)) | dd of=$file bs=4k seek=$((n * 1031 % 4096)) conv=notrunc,fsync status=none
	done
	n=$((n + 1))
	[ ! -e /dev/mapper/data-pvmove0 ] || during=$((during + 1))
done
echo "writes: $n, of which $during during the move"
[ $during -gt 0 ]`)
	h.follow(sectionBlocks(h.t, movingPage, "An LVM volume group"), "101GiB", "80MiB", "/dev/sdb", "/dev/loop0")
	h.Run("touch /run/stop")
	h.t.Log(writer.Wait())
	h.follow(sectionBlocks(h.t, movingPage, "Before you erase the old disk"))
	h.Run(`
umount /mnt/data
vgchange -an data
losetup -d /dev/loop0
rm /run/old-disk
vgchange -ay data
e2fsck -fn /dev/data/data
mount /dev/data/data /mnt/data
cmp /run/expected /mnt/data/file`)
}
