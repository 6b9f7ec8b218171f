package calls

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"

	"github.com/isergate/isergate/gateway/api"
)

var (
	disposable = flag.Bool("disposable-host", false, "allow tests that change this machine")
	cycles     = flag.Int("cycles", 1, "attach and detach cycles")
)

const portals = 3

func newHostRig(t *testing.T) *rig {
	if !*disposable {
		t.Skip("run by TestLinuxCSI")
	}
	return newRig(t)
}

// disk is a volume with the arguments of its node calls.
type disk struct {
	*rig
	id              string
	capability      *csi.VolumeCapability
	published       map[string]string
	staging, target string
	readOnly        bool
}

func (r *rig) disk(request *csi.CreateVolumeRequest) *disk {
	r.Helper()
	return &disk{
		rig: r, id: r.create(request), capability: request.GetVolumeCapabilities()[0],
		staging: filepath.Join(r.dir, request.GetName()+".staging"), target: filepath.Join(r.dir, request.GetName()),
	}
}

func (d *disk) attachHere() (err error) {
	d.published, err = d.attach(d.id, thisNode, d.capability)
	return err
}

func (d *disk) detachHere() error { return d.detach(d.id, thisNode) }

func (d *disk) stage() error {
	return errorOf(d.node.NodeStageVolume(d.Context(), &csi.NodeStageVolumeRequest{
		VolumeId: d.id, StagingTargetPath: d.staging, VolumeCapability: d.capability, PublishContext: d.published,
	}))
}

func (d *disk) publish() error {
	return errorOf(d.node.NodePublishVolume(d.Context(), &csi.NodePublishVolumeRequest{
		VolumeId: d.id, StagingTargetPath: d.staging, TargetPath: d.target, VolumeCapability: d.capability, Readonly: d.readOnly,
	}))
}

func (d *disk) unpublish() error {
	return errorOf(d.node.NodeUnpublishVolume(d.Context(), &csi.NodeUnpublishVolumeRequest{VolumeId: d.id, TargetPath: d.target}))
}

func (d *disk) unstage() error {
	return errorOf(d.node.NodeUnstageVolume(d.Context(), &csi.NodeUnstageVolumeRequest{VolumeId: d.id, StagingTargetPath: d.staging}))
}

func (r *rig) do(calls ...func() error) {
	r.Helper()
	for _, call := range calls {
		r.retry(call)
	}
}

func (d *disk) up()   { d.Helper(); d.do(d.attachHere, d.stage, d.publish) }
func (d *disk) down() { d.Helper(); d.do(d.unpublish, d.unstage, d.detachHere) }

func (d *disk) sizeBytes() int64 {
	d.Helper()
	reply, err := d.node.NodeGetVolumeStats(d.Context(), &csi.NodeGetVolumeStatsRequest{VolumeId: d.id, VolumePath: d.target})
	check(d.T, err)
	return reply.GetUsage()[0].GetTotal()
}

// reports waits until the node reports exactly these problems.
func (d *disk) reports(want ...string) {
	d.Helper()
	d.until(fmt.Sprint("the node reports ", want), func() bool {
		reply, err := d.node.NodeGetVolumeHealth(d.Context(), &csi.NodeGetVolumeHealthRequest{VolumeId: d.id, VolumePublishPath: d.target})
		check(d.T, err)
		return slices.EqualFunc(reply.VolumeHealth.HealthStatuses, want, func(e *csi.VolumeHealth_VolumeHealthEntry, reason string) bool { return e.Reason == reason })
	})
}

func (d *disk) file() string {
	if d.capability.GetBlock() != nil {
		return d.target
	}
	return d.target + "/data"
}

func pattern(seed int) []byte {
	data := make([]byte, 64<<10)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(data) // never fails
	return data
}

func (d *disk) write(seed int) error {
	f, err := os.OpenFile(d.file(), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(errorOf(f.Write(pattern(seed))), f.Sync(), f.Close())
}

func (d *disk) holds(seed int) {
	d.Helper()
	f, err := os.Open(d.file())
	check(d.T, err)
	defer f.Close()
	got := make([]byte, len(pattern(seed)))
	if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, pattern(seed)) {
		d.Fatalf("%s does not hold pattern %d: %v", d.file(), seed, err)
	}
}

func files(pattern string) []string {
	found, _ := filepath.Glob(pattern) // the patterns are valid
	return found
}

func pathCount() int { return len(files("/sys/block/dm-*/slaves/*")) }

func (r *rig) shell(script string) string {
	r.Helper()
	out, err := exec.Command("bash", "-ec", script).CombinedOutput()
	if err != nil {
		r.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// cutPortals attaches the disk, and makes n of its portals unreachable.
func (d *disk) cutPortals(n int) (restore func()) {
	a, err := d.gateway.AttachVolume(d.Context(), d.id, thisNode, api.AttachVolume{Exclusive: true})
	check(d.T, err)
	rules := func(verb string) {
		for _, portal := range a.Portals[:n] {
			_, port, err := net.SplitHostPort(portal.Address)
			check(d.T, err)
			d.shell("ip rule " + verb + " ipproto 6 dport " + port + " prohibit")
		}
	}
	rules("add")
	return func() { rules("del") }
}

// hostIsClean requires that no device, session, record or mount is left.
func (r *rig) hostIsClean() {
	r.Helper()
	var left []string
	for _, pattern := range []string{"/sys/block/dm-*", "/sys/class/scsi_device/*", "/sys/class/iscsi_session/*", "/etc/iscsi/nodes/*/*", "/var/lib/iscsi/nodes/*/*", r.dir + "/volumes/*"} {
		left = append(left, files(pattern)...)
	}
	for file, pattern := range map[string]string{"/proc/mounts": regexp.QuoteMeta(r.dir) + ".*", "/etc/multipath/wwids": "(?m)^/3.*"} {
		text, _ := os.ReadFile(file) // absent if nothing was registered
		left = append(left, regexp.MustCompile(pattern).FindAllString(string(text), -1)...)
	}
	if len(left) > 0 {
		r.Fatalf("left on the host: %q", left)
	}
}

func TestHostSanity(t *testing.T) {
	r := newHostRig(t)
	r.sanity("--ginkgo.focus", hostSpecs)
	r.hostIsClean()
}

// killAt makes a call, and kills the node plugin during the first step that is chosen.
func (r *rig) killAt(call func() error, chosen func(step string) bool) (killed bool) {
	p := r.node
	p.mu.Lock()
	p.onStep = func(step string) {
		if chosen(step) {
			// The delay lets some kills fall into the step, and some after it.
			time.Sleep(time.Duration(len(step)%4) * 40 * time.Millisecond)
			p.kill()
		}
	}
	p.mu.Unlock()
	_ = call() // the caller repeats it
	p.mu.Lock()
	p.onStep = nil
	p.mu.Unlock()
	time.Sleep(150 * time.Millisecond) // a late kill
	return p.revive()
}

// Each node call is killed at each of its steps in turn, and repeated.
func TestHostKilled(t *testing.T) {
	r := newHostRig(t)
	kills := 0
	interrupted := func(call func() error) {
		t.Helper()
		seen := map[string]bool{}
		for r.killAt(call, func(step string) bool { was := seen[step]; seen[step] = true; return !was }) {
			kills++
		}
		r.retry(call)
		check(t, call())
	}
	d := r.disk(request("files", 16*mib, mounted("ext4")))
	r.do(d.attachHere)
	interrupted(d.stage)
	r.until("all paths are in the map", func() bool { return pathCount() == portals })
	d.readOnly = true
	interrupted(d.publish)
	if err := d.write(1); !errors.Is(err, unix.EROFS) {
		t.Errorf("writing to a read-only mount: %v", err)
	}
	interrupted(d.unpublish)
	d.readOnly = false
	r.do(d.publish, func() error { return d.write(1) }, func() error { return r.expand(d.id, 48*mib) })
	interrupted(func() error {
		return errorOf(r.node.NodeExpandVolume(t.Context(), &csi.NodeExpandVolumeRequest{
			VolumeId: d.id, VolumePath: d.target, CapacityRange: &csi.CapacityRange{RequiredBytes: 48 * mib},
		}))
	})
	if size := d.sizeBytes(); size < 40*mib {
		t.Errorf("the file system has %d bytes after its expansion", size)
	}
	r.do(d.unpublish)
	interrupted(d.unstage)
	r.hostIsClean()

	// The pod is deleted before the interrupted call is repeated.
	for _, step := range []string{"-o update", "/scan"} {
		if !r.killAt(d.stage, func(s string) bool { return strings.Contains(s, step) }) {
			t.Fatalf("staging has no step %q", step)
		}
		r.do(d.unstage)
		r.hostIsClean()
	}
	d.up()
	d.holds(1)
	d.down()
	r.hostIsClean()
	r.finish(d.id)
	t.Logf("%d kills", kills)
}

// A node that is detached by force cannot write. When it gets the volume again, what it had queued is discarded.
func TestHostDetachedByForce(t *testing.T) {
	r := newHostRig(t)
	d := r.disk(request("disk", mib, block(single)))
	d.up()
	check(t, d.write(1))
	check(t, d.detachHere())
	d.reports("Detached")
	for _, path := range files("/sys/block/dm-*/slaves/*") {
		r.shell("! dd if=/dev/zero bs=4k count=1 oflag=direct of=/dev/" + filepath.Base(path) + " 2>/dev/null")
	}
	late := make(chan error, 1)
	go func() { late <- d.write(2) }()
	r.until("the write is queued", func() bool { return strings.Count(r.shell("dmsetup status"), " F ") == portals })
	d.up()
	if err := <-late; err == nil {
		t.Error("a write after the forced detach succeeded")
	}
	d.holds(1)
	d.down()

	// The usual order: kubelet returns, and unmounts a file system that has dirty data.
	f := r.disk(request("files", 16*mib, mounted("ext4")))
	f.up()
	check(t, f.write(3))
	check(t, f.detachHere())
	check(t, os.WriteFile(f.file(), pattern(4), 0o600))
	r.do(f.unpublish, f.unstage)
	r.hostIsClean()
	r.fails(codes.Unavailable, "no path", f.stage()) // with the old publish context
	f.reports("NoPath")
	r.do(f.unstage)
	f.up()
	f.holds(3)
	f.down()
	r.hostIsClean()
	r.finish(d.id, f.id)
}

// The LUN of a disk that was detached by force goes to another disk, read-only, while the old devices exist.
func TestHostReusedLUN(t *testing.T) {
	r := newHostRig(t)
	old, next := r.disk(request("old", mib, block(single))), r.disk(request("next", 16*mib, mounted("ext4")))
	next.up()
	check(t, next.write(2))
	next.down()
	old.up()
	check(t, old.write(1))
	check(t, old.detachHere())

	next.capability.AccessMode.Mode = csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	for r.do(next.attachHere); next.published["lun"] != old.published["lun"]; {
		r.do(next.detachHere, next.attachHere)
	}
	r.fails(codes.Unavailable, "instead of "+old.published["naa"], old.stage())
	next.up()
	r.do(old.unpublish, old.unstage)
	if n := pathCount(); n != portals {
		t.Errorf("the new disk has %d paths", n)
	}
	next.holds(2)
	if err := next.write(3); !errors.Is(err, unix.EROFS) {
		t.Errorf("writing to a read-only volume: %v", err)
	}
	next.down()
	r.hostIsClean()
	r.finish(old.id, next.id)
}

// XFS survives an interrupted mkfs, and a larger clone mounts beside its origin. A portal that is
// unreachable at first becomes a path later.
func TestHostXFSAndLatePath(t *testing.T) {
	r := newHostRig(t)
	d := r.disk(request("xfs", 300*mib, mounted("xfs")))
	restore := d.cutPortals(1)
	d.capability = block(single)
	d.up()
	if n := pathCount(); n != portals-1 {
		t.Errorf("%d paths while a portal is unreachable", n)
	}
	d.reports("PathsDown")
	restore()
	unfinished := make([]byte, 512)
	copy(unfinished, "XFSB")
	unfinished[126] = 1 // sb_inprogress
	check(t, os.WriteFile(d.target, unfinished, 0))
	r.until("the missing path is added", func() bool { return pathCount() == portals })
	d.reports()
	r.do(d.unpublish)
	d.reports("NotMounted")
	d.capability = mounted("xfs")
	r.do(d.stage, d.publish)
	check(t, d.write(1))

	clone := r.disk(fromVolume(request("clone", 400*mib, mounted("ext4")), d.id))
	r.do(clone.attachHere)
	r.fails(codes.Unavailable, "holds xfs", clone.stage())
	clone.capability = mounted("xfs")
	r.do(clone.stage, clone.publish)
	clone.holds(1)
	if more := clone.sizeBytes() - d.sizeBytes(); more < 90*mib {
		t.Errorf("the clone's file system is %d bytes larger", more)
	}
	clone.down()
	d.down()
	r.hostIsClean()
	r.finish(d.id, clone.id)
}

// forgetTransport makes the host a new one.
func (r *rig) forgetTransport() { r.shell("rm -rf /var/lib/isergate-csi") }

// The gateway has only software iWARP.
func TestHostFabrics(t *testing.T) {
	r := newHostRig(t)
	d := r.disk(request("disk", mib, block(single)))
	for i, c := range []struct {
		adapter, driver string
		iserLogins      int
	}{
		{"rxe test0 eth0", "iscsi_tcp", 0},
		{"siw test0 lo", "iscsi_tcp", 0}, // on another network
		{"siw test0 eth0", "iscsi_iser", portals},
	} {
		r.forgetTransport()
		r.shell("soft_rdma " + c.adapter + "; until_true 60 grep ACTIVE /sys/class/infiniband/test0/ports/1/state")
		before := r.node.logged("-I iser --login")
		d.up()
		drivers := r.shell("cat /sys/class/iscsi_session/*/device/../scsi_host/*/proc_name")
		if n := r.node.logged("-I iser --login") - before; n != c.iserLogins || drivers != strings.Repeat(c.driver+"\n", portals) {
			t.Errorf("%s: %d iSER logins, and sessions over %q", c.adapter, n, drivers)
		}
		d.reports()
		if i > 0 {
			d.holds(i - 1)
		}
		check(t, d.write(i))
		d.down()
		r.hostIsClean()
		r.shell("rdma link delete test0")
	}
	r.forgetTransport()
	r.finish(d.id)
}

// A deleted file's blocks are discarded without any mount option, and other files stay.
func TestHostTrim(t *testing.T) {
	r := newHostRig(t)
	r.node.restart("--trim-interval", "2s")
	for _, kind := range []string{"ext4", "xfs"} {
		d := r.disk(request(kind, 16*mib, mounted(kind)))
		d.up()
		check(t, d.write(1))
		check(t, os.Rename(d.file(), d.target+"/deleted"))
		check(t, d.write(2))
		sector := strings.TrimSpace(r.shell(`filefrag -e -b512 ` + d.target + `/deleted | awk -F: '$1 ~ /^ *0$/ {print int($3)}'`))
		stored := func() bool {
			return r.shell("dd if=$(echo /dev/dm-*) iflag=direct count=1 status=none skip="+sector) == string(pattern(1)[:512])
		}
		if !stored() {
			t.Fatalf("%s: the file is not at sector %s", kind, sector)
		}
		r.shell("rm " + d.target + "/deleted; sync")
		r.until("the file's blocks are discarded", func() bool { return !stored() })
		r.shell("echo 1 >/proc/sys/vm/drop_caches")
		d.holds(2)
		if kind == "ext4" {
			r.shell("echo test >/sys/fs/ext4/dm-*/trigger_fs_error")
			d.reports("FileSystemErrors")
		}
		d.down()
		r.hostIsClean()
		r.finish(d.id)
	}
}

// Like Talos, the host has a read-only /etc/multipath, no mount(8), and the settings of talos.yaml.
func TestHostImmutable(t *testing.T) {
	r := newHostRig(t)
	r.shell(`
modprobe dm-round-robin
sed '1,/content: |/d' /run/talos.yaml >/etc/multipath.conf
mkdir -p /etc/multipath /run/few
mount -t tmpfs -o ro none /etc/multipath
multipathd reconfigure
ln -s $(type -P iscsiadm multipath multipathd blkid mkfs.ext4 e2fsck resize2fs) /run/few`)
	defer r.shell("umount /etc/multipath; rm -r /etc/multipath.conf /run/few; multipathd reconfigure")
	capability := mounted("ext4")
	capability.GetMount().MountFlags = []string{"noexec,noatime", "commit=7"}
	d, raw := r.disk(request("files", 16*mib, capability)), r.disk(request("raw", mib, block(single)))
	r.do(d.attachHere)
	r.fails(codes.Unavailable, "node.configureMultipath=false", d.stage())
	path := os.Getenv("PATH")
	t.Setenv("PATH", "/run/few")
	r.node.restart("--configure-multipath=false")
	t.Setenv("PATH", path)

	raw.up()
	check(t, raw.write(2))
	d.up()
	check(t, d.write(1))
	d.down()
	d.readOnly = true
	d.up()
	d.holds(1)
	raw.holds(2)
	r.shell("grep '" + d.target + " ext4 ro,noexec,noatime.*commit=7' /proc/mounts; dmsetup table | grep 'queue_if_no_path.*round-robin'")
	d.down()
	raw.down()
	r.hostIsClean()
	r.finish(d.id, raw.id)
}

// Each cycle reads what the one before wrote. The last five have all paths, and log in and out. To save
// time, the others have one path, whose session another disk keeps open.
func TestHostCycles(t *testing.T) {
	r := newHostRig(t)
	neighbour, d := r.disk(request("neighbour", mib, block(single))), r.disk(request("disk", mib, block(single)))
	restore := neighbour.cutPortals(portals - 1)
	neighbour.up()
	check(t, neighbour.write(0))
	for i := 1; i <= *cycles; i++ {
		if i == max(*cycles-4, 1) {
			if n := r.node.logged("--login"); n != portals {
				t.Errorf("%d logins: each unreachable portal must be tried only once", n)
			}
			restore()
			neighbour.holds(0)
			neighbour.down()
		}
		d.up()
		if i > 1 {
			d.holds(i - 1)
		}
		check(t, d.write(i))
		d.down()
		if n := len(files("/sys/class/scsi_disk/*")); n > portals {
			t.Fatalf("%d devices after cycle %d", n, i)
		}
	}
	r.hostIsClean()
	r.finish(neighbour.id, d.id)
	t.Logf("%d cycles", *cycles)
}
