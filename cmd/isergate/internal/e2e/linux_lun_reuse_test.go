package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
)

// reuseFunctions are for scripts that work on a reused LUN 0.
const reuseFunctions = `
target=` + target + `
put() { printf %-4096s $2 | dd of=$1 bs=4k iflag=fullblock oflag=direct status=none; }
holds() { [ "$(dd if=$1 bs=4k count=1 iflag=direct status=none | tr -d ' \0')" = "$2" ]; }
refused() {
	if put $1 stale 2>/dev/null || dd if=$1 of=/dev/null bs=4k count=1 iflag=direct status=none 2>/dev/null && [ $(blockdev --getsz $1) != 0 ]; then
		echo "$1 still works $2"; exit 1
	fi
}
# raw_write DEVICE: reaches the target even if a refused rescan has set the size to 0.
raw_write() { sg_dd if=/dev/zero of=$1 blk_sgio=1 bs=512 count=8; }
# try_tools DEVICE: everything that reads a disk's identity, but creates no device.
try_tools() {
	sg_inq $1 >/dev/null
	sg_inq -p 0x83 $1 >/dev/null
	iscsiadm -m session --rescan >/dev/null
	/lib/udev/scsi_id --export --whitelisted -d $1 >/dev/null
	blockdev --rereadpt $1 2>/dev/null || true
	sg_inq $1 >/dev/null
	sg_readcap $1 >/dev/null 2>&1 || true
	if raw_write $1 >/dev/null 2>&1; then echo "$1 takes writes after the tools"; exit 1; fi
}
`

// createXY creates the volumes x, at LUN 0 of target, and y.
func (g *gatewayProcess) createXY() {
	g.run("volume", "create", "x", "--size", "4MiB", "--target", target)
	g.run("volume", "create", "y", "--size", "4MiB")
}

// reusedLUN writes through the device of x after y has taken its number.
func (l *linux) reusedLUN(transport string) {
	g := l.gateway
	if g.try("volume", "show", "x").code == exitOK {
		g.replaceLUN(target, "x")
	} else {
		g.createXY()
	}
	disk := strings.TrimSpace(l.run(transport, reuseFunctions+"disk=$(enter); put $disk x; echo $disk"))
	run := func(script string) { l.t.Helper(); l.run(transport, reuseFunctions+"disk="+disk+"\n"+script) }
	restart := func() {
		if testtier.Lab.On() {
			g.kill()
			g.start()
		}
	}
	g.replaceLUN(target, "x")
	run("holds $disk x")
	g.replaceLUN(target, "y")
	run("refused $disk 'after the remap'")
	restart()
	run(`
refused $disk 'after a reconnect'
try_tools $disk
echo 1 >/sys/block/${disk##*/}/device/delete
iscsiadm -m session --rescan
until_true 60 disk $transport $target
holds $(disk $transport $target) ''`)
	restart()
	run("holds $(disk $transport $target) ''")
	wantWords(l.t, g.run("events"), "stale_lun_refused")
}

// The volume below a multipath map is replaced, while multipathd keeps checking the paths.
func TestLinuxReusedLUNWithMultipath(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	l, c := startMultipathHost(t)
	c.all[0].createXY()
	c.inSync("y", 3)
	run := func(script string) {
		t.Helper()
		l.run("tcp", reuseFunctions+multipathFunctions+fmt.Sprintf("x=%s y=%s", mapOf(c.living().show("x").NAA), mapOf(c.living().show("y").NAA))+`
paths() { ls /sys/class/scsi_disk/*/device/block | grep '^sd'; }
# map_refused MAP WHEN: does not wait for the 150 s during which a map without paths queues I/O.
map_refused() { multipathd disablequeueing maps; refused "$@"; }
`+script)
	}
	run(c.all[0].run("target", "connect", target, "--for", "multipath") + `
until_true 60 ready $x 3
put $x x`)
	c.all[0].replaceLUN(target, "x")
	run("until_true 60 ready $x 3; holds $x x")

	c.all[0].replaceLUN(target, "y")
	run("map_refused $x 'after the remap'")
	owner := c.owner("y")
	owner.kill()
	c.until("another node owns y", func() bool { return c.living().try("volume", "wait", "y", "--level", "local").code == exitOK })
	owner.start()
	run(`
until_true 120 eval "! grep -v LOGGED_IN /sys/class/iscsi_session/*/state"
multipathd reconfigure
for path in $(paths); do until_true 60 sg_inq /dev/$path; refused /dev/$path 'after a failover'; done
map_refused $x 'after a failover'
for path in $(paths); do try_tools /dev/$path; done
# The reconfiguration may end late and queue I/O again, which blocks udev's reads of the map.
until_true 120 eval 'multipathd disablequeueing maps >/dev/null; udevadm settle --timeout 3'
multipath -ll
if [ -e $x ]; then map_refused $x 'after the tools'; fi

until_true 60 multipath -F
for path in $(paths); do echo 1 >/sys/block/$path/device/delete; done
multipath -a ${y##*mpath-}
iscsiadm -m session --rescan
until_true 60 ready $y 3
holds $y ''
put $y y`)
	c.inSync("y", 3)
	c.owner("y").kill()
	run("until_true 120 holds $y y")
}

// startOSBrick serves the requests of callOSBrick from one process, because importing os-brick
// takes long in a guest.
const startOSBrick = `
cat >/run/brick.py <<'END'
import sys, traceback
from oslo_concurrency import lockutils
from os_brick import privileged
from os_brick.initiator.connectors import iscsi

portal, target = sys.argv[1:]
privileged.default.set_client_mode(False)  # already root
lockutils.set_defaults("/run/lock")
connector = iscsi.ISCSIConnector(None, device_scan_attempts=6)
while True:
    with open("/run/brick.in") as requests:
        action, lun = requests.read().split()
    volume = dict(target_portal=portal, target_iqn=target, target_lun=int(lun))
    reply = "done"
    try:
        if action == "connect":
            reply = connector.connect_volume(volume)["path"]
        elif action == "disconnect":
            connector.disconnect_volume(volume, None, force=True, ignore_errors=True)
    except Exception:
        traceback.print_exc()
        reply = "failed"
    with open("/run/brick.out", "w") as replies:
        print(reply, file=replies)
END
mkfifo /run/brick.in /run/brick.out
setsid python3 /run/brick.py $portal $target </dev/null >/run/brick.log 2>&1 &
brick wait 0
`

const callOSBrick = `
brick() {
	echo $1 $2 >/run/brick.in
	local reply=$(cat /run/brick.out)
	if [ $reply = failed ]; then cat /run/brick.log >&2; return 1; fi
	echo $reply
}
`

// A forced detach leaves the device of x on the host, and os-brick then takes it for y.
func TestLinuxReusedLUNWithOSBrick(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	guest := bootGuest(t, lab.Options{Packages: []string{"python3-os-brick", "tzdata"}})
	listen := freeAddress(t)
	g := newGateway(t, "--open")
	g.args[slices.Index(g.args, "--portal")+1] = listen + ",advertise=" + labtest.Portal(t, listen)
	g.start().createXY()
	g.run("volume", "create", "neighbour", "--size", "4MiB", "--target", target)
	l := &linux{guest, t, g}
	run := func(script string) { t.Helper(); l.run("tcp", reuseFunctions+callOSBrick+script) }
	run(startOSBrick)
	run(`
rnic; initiator
/lib/systemd/systemd-udevd --daemon >/dev/null 2>&1
brick connect 1 # keeps the session
put $(brick connect 0) x
sessions tcp $target >/run/session`)
	g.replaceLUN(target, "y")
	run(`
old=$(disk tcp $target)
refused $old 'after the remap'
[ $(brick connect 0) = $old ]
refused $old 'after connect_volume'
brick disconnect 0
new=$(brick connect 0)
holds $new ''
raw_write $new
put $new y
brick disconnect 0`)
	g.replaceLUN(target, "x")
	run(`
holds $(brick connect 0) x
[ $(sessions tcp $target) = $(cat /run/session) ]`)
}
