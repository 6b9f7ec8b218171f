package calls

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"

	"github.com/isergate/isergate/gateway/api"
)

// sessions returns each session's driver, its two timers, and the timer that multipathd has set.
func sessions() (all []string) {
	for _, dir := range files("/sys/class/iscsi_session/session*") {
		connection := strings.Replace(dir, "iscsi_session/session", "iscsi_connection/connection", 1) + ":0"
		device, _ := filepath.EvalSymlinks(dir + "/device") // the session may have ended
		var fields []string
		for _, file := range append(files(filepath.Dir(device)+"/scsi_host/*/proc_name"), connection+"/recv_tmo", connection+"/ping_tmo", dir+"/recovery_tmo") {
			text, _ := os.ReadFile(file) // likewise
			fields = append(fields, strings.TrimSpace(string(text)))
		}
		all = append(all, strings.Join(fields, " "))
	}
	slices.Sort(all)
	return all
}

// writeUntilSessions writes and reads the disk past the page cache, until the host has these sessions.
func (d *disk) writeUntilSessions(want ...string) {
	d.Helper()
	f, err := os.OpenFile(d.target, os.O_RDWR|unix.O_DIRECT, 0)
	check(d.T, err)
	defer f.Close()
	aligned, err := unix.Mmap(-1, 0, len(pattern(0)), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	check(d.T, err)
	defer func() { check(d.T, unix.Munmap(aligned)) }()
	rounds := 0
	for end := time.Now().Add(10 * time.Minute); !slices.Equal(sessions(), want); time.Sleep(50 * time.Millisecond) {
		rounds++
		copy(aligned, pattern(rounds))
		check(d.T, errorOf(f.WriteAt(aligned, mib/2)))
		clear(aligned)
		check(d.T, errorOf(f.ReadAt(aligned, mib/2)))
		if !bytes.Equal(aligned, pattern(rounds)) || time.Now().After(end) {
			d.Fatalf("wrong data or a timeout in round %d, with the sessions %q", rounds, sessions())
		}
	}
	d.Logf("%d rounds of I/O", rounds)
}

// iSER logins work, but large reads hang.
func TestHostNarrowLink(t *testing.T) {
	r := newHostRig(t)
	r.shell("soft_rdma siw test0 eth0; until_true 60 grep ACTIVE /sys/class/infiniband/test0/ports/1/state")
	d := r.disk(request("disk", mib, block(single)))
	d.up()
	if n := r.node.logged("-I iser --login"); n != portals {
		t.Errorf("the trial made %d logins, want %d", n, portals)
	}
	d.writeUntilSessions(slices.Repeat([]string{"iscsi_tcp 1 3 1"}, portals)...)
	check(t, d.write(1))
	d.holds(1)
	d.reports()
	d.down()
	r.hostIsClean()
	r.finish(d.id)
}

// An iSER host starts with its adapter on the wrong network, and returns to iSER when that is corrected.
func TestHostFallback(t *testing.T) {
	r := newHostRig(t)
	addAdapter := func(network string) {
		r.shell("soft_rdma siw test0 " + network + "; until_true 60 grep ACTIVE /sys/class/infiniband/test0/ports/1/state")
	}
	d, idle := r.disk(request("disk", mib, block(single))), r.disk(request("idle", mib, block(single)))
	r.forgetTransport()
	defer r.forgetTransport()
	addAdapter("eth0")
	d.up()
	d.down()
	r.shell("rdma link delete test0")
	addAdapter("lo")
	d.up()
	idle.up()
	check(t, idle.write(1))
	d.writeUntilSessions(slices.Repeat([]string{"iscsi_tcp 1 3 1"}, portals)...)
	d.reports()

	r.shell("rdma link delete test0")
	addAdapter("eth0")
	r.node.restart() // or it would trust its list of ports for minutes
	d.writeUntilSessions(slices.Repeat([]string{"iscsi_iser 1 3 1"}, portals)...)
	d.reports()
	if n := pathCount(); n != 2*portals {
		t.Errorf("two disks have %d paths", n)
	}
	idle.holds(1)
	d.down()
	idle.down()
	r.hostIsClean()
	r.shell("rdma link delete test0")
	r.finish(d.id, idle.id)
}

// An earlier release has logged in with open-iscsi's timers, and an administrator has changed one record.
func TestHostTimers(t *testing.T) {
	r := newHostRig(t)
	d := r.disk(request("disk", mib, block(single)))
	a, err := r.gateway.AttachVolume(t.Context(), d.id, thisNode, api.AttachVolume{Exclusive: true})
	check(t, err)
	for _, portal := range a.Portals {
		r.shell(fmt.Sprintf(`record() { iscsiadm -m node -T %s -p %s "$@"; }
record -o new
record -o update -n node.session.scan -v manual -n node.session.auth.authmethod -v CHAP \
	-n node.session.auth.username -v %s -n node.session.auth.password -v %s
record --login`, a.Target, portal.Address, a.CHAP.User, a.CHAP.Secret))
	}
	r.shell("iscsiadm -m node -p " + a.Portals[0].Address + " -o update -n 'node.conn[0].timeo.noop_out_timeout' -v 9")
	d.up()
	d.writeUntilSessions("iscsi_tcp 1 3 1", "iscsi_tcp 1 3 1", "iscsi_tcp 1 9 1")
	d.reports()
	d.down()
	r.hostIsClean()
	r.finish(d.id)
}

// The driver's settings exempt its disks from blacklists of all WWIDs and vendors. Its error names any other.
func TestHostBlacklists(t *testing.T) {
	r := newHostRig(t)
	blacklist := func(entry string) {
		check(t, os.WriteFile("/etc/multipath.conf", []byte("blacklist {\n"+entry+"\n}\n"), 0o644))
		r.shell(`multipathd reconfigure; until_true 60 bash -c "multipathd show daemon | grep -E 'idle|running'"`)
	}
	defer r.shell("rm /etc/multipath.conf; multipathd reconfigure")
	d := r.disk(request("disk", mib, block(single)))
	blacklist("wwid \".*\"\ndevice {\nvendor \".*\"\nproduct \".*\"\n}")
	d.up()
	r.do(d.unpublish, d.unstage)
	blacklist(`devnode "^sd"`)
	r.fails(codes.Unavailable, "a blacklist in multipath's configuration hides disk", d.stage())
	d.down()
	r.hostIsClean()
	r.finish(d.id)
}
