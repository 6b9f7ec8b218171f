package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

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

// A file system on Linux's dm-multipath, over all nodes of a cluster, stays mounted, and what fio writes there is right, while one owner after the other is killed. With ISERGATE_LONG=1.
func TestLinuxMultipath(t *testing.T) {
	if !long() {
		t.Skip("a guest for one check")
	}
	t.Parallel()
	guest := labtest.Boot(t, lab.Options{})
	c := newCluster(t, 3)
	var portals []string
	for _, g := range c.all {
		portals = append(portals, labtest.Portal(t, g.portal))
	}
	l := &linux{guest, t, c.all[0]}
	script := func(s string) string {
		return strings.ReplaceAll(l.script("tcp", "portals='"+strings.Join(portals, " ")+"'\nmultipath=/dev/mapper/mpatha\n"+s), linuxTarget, crashTarget)
	}
	guest.Run("rnic; initiator")
	guest.Run(installDeployFile(t, "multipath/isergate.conf", "/etc/multipath/conf.d"))
	guest.Run(installDeployFile(t, "udev/99-isergate.rules", "/etc/udev/rules.d"))
	t.Log(guest.Run(script(`
modprobe -a dm-multipath dm-service-time scsi_dh_alua
cat >/etc/multipath.conf <<'END'
defaults {
	user_friendly_names yes
	find_multipaths no
}
END
/lib/systemd/systemd-udevd --daemon 2>/dev/null
multipathd
for portal in $portals; do enter node.conn[0].timeo.noop_out_interval=1 node.conn[0].timeo.noop_out_timeout=2 node.session.timeo.replacement_timeout=5; done
until_true 60 [ -e $multipath ]
until_true 60 eval "[ \$(multipath -ll | grep -c 'active ready') = 3 ]"
multipath -ll
multipath -ll | grep queue_if_no_path
# The udev rule applies at login, and to existing disks when triggered as the manual describes.
unlimited() { [ "$(cat /sys/class/scsi_disk/*/max_retries | xargs)" = "-1 -1 -1" ]; }
until_true 60 unlimited
echo 5 | tee /sys/class/scsi_disk/*/max_retries
udevadm trigger --settle --subsystem-match=scsi_disk
unlimited
mkfs.ext4 -q -F $multipath
mkdir -p /mnt/x
mount -o errors=panic $multipath /mnt/x
`)))
	fio := guest.Start(script("verified /mnt/x --rw=randrw --bs=16k --size=6m --iodepth=8 --name=x --time_based --runtime=90"))
	writes := func() {
		owner := c.owner("crash")
		before := owner.show("crash").Watermarks.Acked.LSN
		c.until("it writes", func() bool { return c.living().show("crash").Watermarks.Acked.LSN > before+100 })
	}
	writes()
	for range 3 {
		owner := c.owner("crash")
		owner.kill()
		writes()
		owner.start()
		c.inSync("crash", 3)
	}
	t.Log(fio.Wait())
	t.Log(guest.Run(script("multipath -ll; touch /mnt/x/writable; umount /mnt/x; fsck.ext4 -fn $multipath; ! dmesg | grep -i 'I/O error.*dm-\\|Buffer I/O\\|EXT4-fs error'")))
}
