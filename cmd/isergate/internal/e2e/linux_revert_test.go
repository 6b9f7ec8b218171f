package e2e

import (
	"fmt"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

// An operator reverts a disk that is still mounted. Its cache must not reach the disk, whatever the host does next.
func TestLinuxRevertOfAMountedDisk(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	g := newGateway(t)
	l := &linux{bootMultipathHost(t), t, g}
	g.fixPortal()
	advertiseToGuest(g)
	g.start().run("host", "add", "db1", linuxInitiator)
	g.run("volume", "create", "db", "--size", "16MiB", "--host", "db1")
	l.Run(fmt.Sprintf("[ -e /bin/sh ] || ln -s bash /bin/sh\nmkdir -p /mnt\ncat >/run/connect <<'SCRIPT'\n%s\nSCRIPT", g.run("host", "connect", "db1")))
	functions := "disk=" + mapOf(g.show("db").NAA) + `
connect() { sh </run/connect; }
write_back() { setsid sync /mnt/state </dev/null >/dev/null 2>&1 & }
logged_in() { ! grep -v LOGGED_IN /sys/class/iscsi_session/*/state; }
paths() { ls /sys/class/scsi_disk | wc -l; }
# shut_out: the guard deletes the device that a scan has just created.
shut_out() { until_true 60 eval 'ls /run/udev/isergate/*.new'; until_true 60 eval '[ $(paths) = 0 ]'; }
still_in_use() { if connect 2>/run/said; then echo 'the script succeeds'; exit 1; fi; grep 'is still in use' /run/said || { cat /run/said; exit 1; }; }
# recover unmounts the disk, and checks that it has exactly the snapshot's content.
recover() {
	until_true 60 umount /mnt
	connect
	[ "$(md5sum <$disk)" = "$(cat /run/sum)" ]
	ls -d /sys/class/scsi_disk/*:0
	mount $disk /mnt
	echo cached >/mnt/state
}
`
	run := func(script string) { t.Helper(); l.run("tcp", functions+script) }
	run(`connect; mkfs.ext4 -q $disk; md5sum <$disk >/run/sum`)
	g.run("snapshot", "create", "db", "s")
	run(`mount $disk /mnt; echo cached >/mnt/state`)
	revert := func() {
		g.run("volume", "detach", "db", "db1")
		g.run("volume", "revert", "db@s")
		g.run("volume", "attach", "db", "db1")
	}

	// The old session, and one that reconnects and rescans.
	revert()
	run(`write_back; sleep 2`)
	g.kill()
	g.start()
	run(`
until_true 120 logged_in
until_true 60 /lib/udev/scsi_id -g -d /dev/$(ls /sys/class/scsi_disk/*/device/block)
iscsiadm -m session --rescan
still_in_use
recover`)

	// A new device in the old session, and a new session.
	revert()
	run(`
for device in /sys/class/scsi_disk/*/device; do echo 1 >$device/delete; done
write_back
iscsiadm -m session --rescan
shut_out
iscsiadm -m node --logout
rm /run/udev/isergate/*.new
iscsiadm -m node --login
shut_out
still_in_use
recover`)

	// The host has no session during the revert, and the script logs in.
	run(`iscsiadm -m node --logout; write_back`)
	g.run("volume", "revert", "db@s")
	run(`still_in_use; recover`)

	// Without a revert, a new session returns to the mounted disk. An unmounted one needs one run of the script.
	run(`iscsiadm -m node --logout; connect; sync /mnt/state; umount /mnt`)
	revert()
	run(`connect; [ "$(md5sum <$disk)" = "$(cat /run/sum)" ]`)

	// The operator calls an idle disk released, so it is never detached. Without noinit_itable, ext4
	// writes in the background. The file is cached, because multipath would queue a read of it.
	run(`mount -o noinit_itable $disk /mnt; echo idle >/mnt/state; sync`)
	g.run("volume", "revert", "db@s", "--released")
	run(`echo cached >>/mnt/state; write_back; iscsiadm -m session --rescan; still_in_use; recover`)
}
