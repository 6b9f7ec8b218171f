package e2e

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
)

// osBrickScript attaches LUN 1 as Nova does, once over each transport. Each round compares one MiB
// of the disk with the pattern, and writes the next MiB.
const osBrickScript = `
import glob, os, sys
from oslo_concurrency import lockutils
from os_brick import privileged
from os_brick.initiator.connectors import iscsi

portal, target, secret = sys.argv[1:]
privileged.default.set_client_mode(False)  # already root
lockutils.set_defaults("/run/lock")
MiB = 1 << 20
pattern = open("/run/pattern", "rb").read()
volume = dict(target_portal=portal, target_iqn=target, target_lun=1,
              auth_method="CHAP", auth_username="u", auth_password=secret)

def read_all(files):
    return [open(f).read().strip() for f in glob.glob(files)]

for n, (transport, driver) in enumerate([("default", "iscsi_tcp"), ("iser", "iscsi_iser")]):
    connector = iscsi.ISCSIConnector(None, transport=transport, device_scan_attempts=6)
    device = connector.connect_volume(volume)
    disks = os.listdir("/sys/class/scsi_disk")
    assert len(disks) == 1 and disks[0].endswith(":0:0:1"), disks
    drivers = read_all("/sys/class/scsi_host/host%s/proc_name" % disks[0].split(":")[0])
    assert drivers == [driver], drivers
    with open(device["path"], "r+b") as disk:
        disk.seek(n * MiB)
        assert disk.read(MiB) == pattern[n * MiB:][:MiB], "data differs"
        disk.write(pattern[(n + 1) * MiB:][:MiB])
        disk.flush()
        os.fsync(disk.fileno())
    connector.disconnect_volume(volume, device)
    assert not os.listdir("/sys/class/iscsi_session"), "still logged in"
    print(driver, disks, device)
`

// OpenStack's os-brick attaches LUN 1 without scanning LUN 0. The data passes from QEMU to TCP, from
// TCP to iSER, and back to QEMU.
func TestLinuxOSBrick(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	need(t, "qemu-io", "qemu-img")
	const name, secret = "iqn.2004-10.com.example:Compute_01", "the-host-secret"
	guest := bootGuest(t, lab.Options{Packages: []string{"python3-os-brick", "tzdata"}})
	listen := freeAddress(t)
	portal := labtest.Portal(t, listen)
	g := newGatewayOn(t, "", smallCache+"iscsi:\n  require_discovery_chap: true\n", "--open")
	g.args[slices.Index(g.args, "--portal")+1] = listen + ",advertise=" + portal
	g.start()
	for _, volume := range []string{"zero", "one"} {
		g.run("volume", "create", volume, "--size", "3MiB", "--target", linuxTarget)
	}
	g.addCHAP(linuxTarget, name, secret)

	pattern, file := make([]byte, 3<<20), filepath.Join(g.dir, "pattern")
	_, _ = rand.NewChaCha8([32]byte{}).Read(pattern) // never fails
	if err := os.WriteFile(file, pattern, 0o600); err != nil {
		t.Fatal(err)
	}
	must(t, "qemu-io", "-f", "raw", "-c", "write -s "+file+" 0 1M", g.url(linuxTarget, 1))
	guest.Upload(file, "/run/pattern")

	t.Log(guest.Run(fmt.Sprintf("name=%s portal=%s target=%s secret=%s\n", name, portal, linuxTarget, secret) + `
rnic
initiator $name
/lib/systemd/systemd-udevd --daemon >/dev/null 2>&1

discovery="iscsiadm -m discoverydb -t sendtargets -p $portal"
if $discovery --discover; then echo "discovery succeeded without CHAP"; exit 1; fi
for setting in authmethod=CHAP username=u password=$secret; do
	$discovery -o update -n discovery.sendtargets.auth.${setting%=*} -v ${setting#*=}
done
$discovery --discover -o nonpersistent | grep $target

python3 - $portal $target $secret <<'END'` + osBrickScript + "END\n"))

	must(t, "qemu-img", "convert", "-f", "raw", g.url(linuxTarget, 1), file+".read")
	if got, err := os.ReadFile(file + ".read"); err != nil || !bytes.Equal(got, pattern) {
		t.Errorf("LUN 1 differs from what was written: %v", err)
	}
	must(t, "qemu-io", "-f", "raw", "-c", "read -P 0 0 3M", g.url(linuxTarget, 0))
}
