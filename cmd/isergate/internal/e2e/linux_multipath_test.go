package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
)

// installDeployFile returns a script that copies a file from deploy/ into a directory of the guest.
func installDeployFile(t *testing.T, name, dir string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repoRoot, "deploy", name))
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("mkdir -p %s\ncat >%s <<'END'\n%sEND\n", dir, filepath.Join(dir, filepath.Base(name)), text)
}

// startMultipathHost boots a guest and starts three nodes that advertise their portals to it.
func startMultipathHost(t *testing.T, packages ...string) (*linux, *nodes) {
	guest := bootMultipathHost(t, packages...)
	c := startNodes(t, "file://"+t.TempDir(), 3, nil, advertiseToGuest)
	return &linux{guest, t, c.all[0]}, c
}

func advertiseToGuest(g *gatewayProcess) {
	at := slices.Index(g.args, "--portal") + 1
	g.args[at] += ",advertise=" + labtest.Portal(g.t, g.args[at])
}

// bootMultipathHost runs the daemons that systemd would start, each with Debian's default configuration.
func bootMultipathHost(t *testing.T, packages ...string) *labtest.Guest {
	guest := bootGuest(t, lab.Options{Packages: packages})
	guest.Run(startMultipath)
	return guest
}

const startMultipath = `
initiator
modprobe -a dm-multipath dm-service-time scsi_dh_alua
/lib/systemd/systemd-udevd --daemon 2>/dev/null
multipathd
until_true 60 multipathd show daemon`

const multipathFunctions = `
# ready MAP N: the map has N working paths.
ready() { [ $(multipath -ll ${1##*mpath-} | grep -c 'active ready') = $2 ]; }
`

// mapOf returns the device that the manual gives for a multipath map.
func mapOf(naa string) string { return "/dev/disk/by-id/dm-uuid-mpath-3" + naa }

// fileSystemFunctions work on the maps $ext4, $xfs and $btrfs. Each has a volume of that name.
const fileSystemFunctions = `
all='ext4 xfs btrfs'
all_ready() { for fs in $all; do until_true 120 ready ${!fs} $1; done; }
mount_all() {
	mount $ext4 /mnt/ext4
	mount $xfs /mnt/xfs
	mount /dev/isergate/data /mnt/btrfs
}
detach() {
	vgchange -an isergate
	until_true 60 multipath -F
	iscsiadm -m node --logout
}
record() { printf '%-8191s\n' "$1 $2"; }
# append FS: syncs one new file after another until /run/stop exists. /run/FS counts them.
append() {
	local n=0
	until [ -e /run/stop ]; do
		record $1 $((++n)) >/mnt/$1/$n
		sync /mnt/$1/$n
		echo $n >>/run/$1
	done
}
# advance: waits for three more files on each file system.
advance() {
	local fs
	for fs in $all; do until_true 200 grep -x $(($(wc -l </run/$fs) + 3)) /run/$fs; done
}
`

// A host attaches a cluster with the printed commands. ext4, XFS, and btrfs on LVM stay mounted and
// lose nothing when the owner of their volumes is killed under load, and fstrim frees bucket space.
func TestLinuxMultipath(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	const secret, mutualSecret, ballast = "forward-secret-1", "reverse-secret-2", 16 << 20
	l, c := startMultipathHost(t, "btrfs-progs", "lvm2")
	g, volumes := l.gateway, []string{"ext4", "xfs", "btrfs"}
	variables := fmt.Sprintf("CHAP_SECRET=%s MUTUAL_SECRET=%s ballast=%d", secret, mutualSecret, ballast)
	for _, name := range volumes {
		g.run("volume", "create", name, "--size", "512MiB")
		// With as many volumes on the other nodes, the cluster leaves these three with one owner.
		for i, other := range c.all[1:] {
			other.run("volume", "create", fmt.Sprint("idle-", name, i), "--size", "1MiB")
		}
		c.inSync(name, 3)
		variables += " " + name + "=" + mapOf(g.show(name).NAA)
	}
	functions := variables + multipathFunctions + fileSystemFunctions
	run := func(script string) { t.Helper(); l.run("tcp", functions+script) }
	g.run("target", "create", linuxTarget)
	g.run("acl", "add", linuxTarget, linuxInitiator, "--chap-user", "u", "--chap-secret-file", g.secretFile(secret),
		"--mutual-user", "m", "--mutual-secret-file", g.secretFile(mutualSecret))
	g.run("lun", "map", linuxTarget, "ext4")
	g.run("lun", "map", linuxTarget, "xfs")

	run(installDeployFile(t, "udev/99-isergate.rules", "/etc/udev/rules.d") + "until_true 30 udevadm control --reload")
	run(g.run("target", "connect", linuxTarget, "--for", "multipath") + `
until_true 120 ready $ext4 3
until_true 120 ready $xfs 3
multipath -ll | grep queue_if_no_path
# multipathd shortens the 120 s for which open-iscsi holds the commands of a lost connection.
[ "$(sort -u /sys/class/iscsi_session/*/recovery_tmo)" = 5 ]`)

	// As in the manual: a later LUN, and the udev rule for existing disks.
	g.run("lun", "map", linuxTarget, "btrfs")
	run(`
multipath -a ${btrfs##*mpath-}
until_true 60 eval 'iscsiadm -m session --rescan; [ $(ls /sys/class/scsi_disk | wc -l) = 9 ]'
all_ready 3
udevadm settle
unlimited() { [ "$(sort -u /sys/class/scsi_disk/*/max_retries)" = -1 ]; }
unlimited
echo 5 | tee /sys/class/scsi_disk/*/max_retries
udevadm trigger --settle --subsystem-match=scsi_disk
unlimited`)

	run(`
modprobe -a xfs btrfs
mkfs.ext4 -q $ext4
mkfs.xfs -q $xfs
vgcreate isergate $btrfs
lvcreate -l 100%FREE -n data isergate
mkfs.btrfs -q /dev/isergate/data
mkdir /mnt/{ext4,xfs,btrfs}
mount_all
for fs in $all; do
	head -c $ballast /dev/urandom >/mnt/$fs/ballast
	touch /run/$fs
done
sync`)

	var load []*labtest.Running
	for _, name := range volumes {
		load = append(load, l.Start(functions+"append "+name))
	}
	load = append(load, l.Start(l.script("tcp", `
until [ -e /run/stop ]; do
	verified /mnt --rw=randrw --bs=16k --size=2m --iodepth=8 --verify_backlog=64 --time_based --runtime=30 \
		--name=ext4 --filename=ext4/fio --name=xfs --filename=xfs/fio --name=btrfs --filename=btrfs/fio
done`)))
	run("for fs in $all; do until_true 120 test -s /mnt/$fs/fio; done; advance")
	for _, name := range volumes {
		if c.owner(name) != g {
			t.Fatalf("volume %s has another owner, so the failover would not move it", name)
		}
	}
	g.kill()
	run("advance; all_ready 2; advance; touch /run/stop; multipath -ll")
	for _, script := range load {
		t.Log(script.Wait())
	}
	run(`
rm /mnt/*/ballast
btrfs device stats --check /mnt/btrfs
umount /mnt/{ext4,xfs,btrfs}
e2fsck -fn $ext4
xfs_repair -n $xfs 2>&1 | tail -1
btrfs check --check-data-csum /dev/isergate/data
mount_all
for fs in $all; do
	cmp <(cd /mnt/$fs; xargs cat </run/$fs) <(while read -r n; do record $fs $n; done </run/$fs)
	echo "$fs: $(wc -l </run/$fs) files are intact"
done
sync`)

	stored := func(name string) int64 {
		c.living().collect(name, "--grace", "0")
		return c.living().audited(name).Bytes
	}
	for _, name := range volumes {
		before := stored(name)
		run("fstrim -v /mnt/" + name)
		after := stored(name)
		t.Logf("%s: %d bytes in the bucket before fstrim, %d after", name, before, after)
		if before-after < ballast*3/4 {
			t.Errorf("%s: fstrim did not free the deleted file of %d bytes", name, ballast)
		}
	}
	run(`if dmesg | grep -E 'I/O error, dev dm-|Buffer I/O|EXT4-fs error|XFS .*(error|orruption)|BTRFS (error|critical)'; then exit 1; fi`)

	// The paths return with the node. The stored records suffice for the login at the next boot, also
	// after a discovery with "-o new".
	g.start()
	run(`
all_ready 3
umount /mnt/{ext4,xfs,btrfs}
iscsiadm -m discovery -t sendtargets -p $portal -o new
detach
iscsiadm -m node --loginall=automatic
all_ready 3
detach`)

	// The printed note on iSER.
	run("iscsiadm -m node -o delete; rnic")
	run(strings.ReplaceAll(g.run("target", "connect", linuxTarget, "--for", "multipath"), "\niscsiadm ", "\niscsiadm -I iser ") + `
all_ready 3
[ $(sessions iser $target | wc -l) = 3 ]`)
}
