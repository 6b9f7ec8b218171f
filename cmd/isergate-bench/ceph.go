package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/google/uuid"
)

func canRunCeph() bool {
	for _, program := range []string{"ceph", "ceph-mon", "ceph-osd", "monmaptool", "rbd"} {
		if _, err := exec.LookPath(program); err != nil {
			return false
		}
	}
	return true
}

// cephSettings takes the cluster's ID, the monitor's address, the directory and the bytes of an OSD.
// With a minimum size of 3, no write is acknowledged with fewer copies.
const cephSettings = `[global]
fsid = %[1]s
mon host = %[2]s
ms bind msgr1 = false
public addr = 127.0.0.1
cluster addr = 127.0.0.1
auth cluster required = none
auth service required = none
auth client required = none
keyring = %[3]s/keyring
run dir = %[3]s
crash dir = %[3]s
admin socket =
log file = %[3]s/$name.log
mon cluster log file = %[3]s/cluster.log
mon data = %[3]s/mon
mon data avail crit = 1
osd data = %[3]s/osd$id
osd pool default size = 3
osd pool default min size = 3
osd pool default pg autoscale mode = off
osd crush chooseleaf type = 0
osd objectstore = bluestore
bluestore block size = %[4]d
bluestore debug enforce settings = ssd
osd memory target = 1073741824
osd op num shards = 2
osd op num threads per shard = 2
rbd cache = false
rbd default features = 1
`

// startCeph starts a monitor and three BlueStore OSDs on loopback, and creates the volumes as RBD images.
func (s *site) startCeph(ctx context.Context) error {
	port, err := s.holdPort()
	if err != nil {
		return err
	}
	id, monitor := uuid.NewString(), fmt.Sprintf("[v2:127.0.0.1:%d]", port)
	osdMiB := s.dataBytes()>>20*5/4 + 768 // with room for RocksDB
	settings := fmt.Sprintf(cephSettings, id, monitor, s.dir, osdMiB<<20)
	for subsystem := range strings.FieldsSeq("ms osd bluestore bluefs bdev rocksdb optracker auth monc objecter rbd rados") {
		settings += "debug " + subsystem + " = 0/0\n"
	}
	s.cephConf = filepath.Join(s.dir, "ceph.conf")
	if err := os.WriteFile(s.cephConf, []byte(settings), 0o600); err != nil {
		return err
	}
	s.report.Machine.Ceph, _, _ = strings.Cut(strings.TrimPrefix(output("ceph-osd", "--version"), "ceph version "), " ")
	if err := s.cephSteps(ctx, "monmaptool --create --addv a "+monitor+" --fsid "+id+" monmap", "ceph-mon -i a --mkfs --monmap monmap"); err != nil {
		return err
	}
	s.processes = make([]*process, s.copies+1)
	if s.processes[s.copies], err = s.launcher.start("mon", s.dir, s.cephCommand(ctx, "ceph-mon -f -i a")); err != nil {
		return err
	}
	if err := forEach(ctx, s.copies, s.copies, func(starting context.Context, n int) error {
		id := uuid.NewString()
		// As in isergate's journal, written blocks spare each sync an update of the file system.
		err := s.cephSteps(starting, fmt.Sprint("mkdir osd", n),
			fmt.Sprintf("dd if=/dev/zero of=osd%d/block bs=1M count=%d oflag=direct", n, osdMiB),
			fmt.Sprintf("ceph osd new %s %d", id, n), fmt.Sprintf("ceph-osd -i %d --mkfs --osd-uuid %s", n, id))
		if err == nil {
			s.processes[n], err = s.launcher.start(fmt.Sprint("osd", n), s.dir, s.cephCommand(ctx, fmt.Sprint("ceph-osd -f -i ", n)))
		}
		return err
	}); err != nil {
		return err
	}
	steps := []string{"ceph osd set noscrub", "ceph osd set nodeep-scrub", "ceph osd pool create rbd 32"}
	for _, v := range s.volumes() {
		steps = append(steps, fmt.Sprintf("rbd create %s --size %dK", volumeName(v.lun), v.size>>10))
	}
	return s.cephSteps(ctx, steps...)
}

// cephCommand returns a command that uses only the site's own cluster. Spaces separate its arguments.
func (s *site) cephCommand(ctx context.Context, line string) *exec.Cmd {
	args := strings.Fields(line)
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir, cmd.Env = s.dir, cephEnv(s.cephConf)
	return cmd
}

func cephEnv(conf string) []string { return append(os.Environ(), "CEPH_CONF="+conf, "CEPH_ARGS=") }

func (s *site) cephSteps(ctx context.Context, lines ...string) error {
	ctx, cancel := context.WithTimeout(ctx, waitPatience)
	defer cancel()
	for _, line := range lines {
		if out, err := s.cephCommand(ctx, line).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %.1000s", line, err, out)
		}
	}
	return nil
}
