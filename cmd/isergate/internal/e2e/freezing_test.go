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

const freezingPage = "volumes/freezing.md"

func (g *gatewayProcess) snapshotNames(volume string) (names []string) {
	for _, s := range g.snapshots(volume) {
		names = append(names, s.Name)
	}
	return names
}

// wantCleanExt4 checks that a volume's latest snapshot needs no journal replay, and has the file "cached".
func (g *gatewayProcess) wantCleanExt4(volume string) {
	g.t.Helper()
	names, image := g.snapshotNames(volume), filepath.Join(g.t.TempDir(), "image")
	g.run("volume", "export", volume+"@"+names[len(names)-1], image)
	if super := must(g.t, "dumpe2fs", "-h", image); strings.Contains(super, "needs_recovery") {
		g.t.Errorf("the file system was not frozen:\n%s", super)
	}
	if text := must(g.t, "debugfs", "-R", "cat /cached", image); text != "not synced\n" {
		g.t.Errorf("the file holds %q", text)
	}
}

func TestSnapshotPrune(t *testing.T) {
	t.Parallel()
	g := newGateway(t).start()
	g.run("volume", "create", "v", "--size", "1MiB", "--target", target)
	for _, name := range []string{"manual", "b-1", "b-2", "b-3", "b-4"} {
		g.run("snapshot", "create", "v", name)
	}
	g.run("lun", "map", target, "v@b-1")
	g.fails(exitUsage, "--keep is missing", "snapshot", "prune", "v", "--match", "b-*")
	g.fails(exitUsage, "keep at least 1", "snapshot", "prune", "v", "--match", "b-*", "--keep", "0")
	g.fails(exitUsage, "invalid --match", "snapshot", "prune", "v", "--keep", "1")
	g.fails(exitUsage, "invalid --match", "snapshot", "prune", "v", "--keep", "1", "--match", "b-[")
	mentions(t, g.run("snapshot", "prune", "v", "--match", "b-*", "--keep", "1", "--dry-run"), "v@b-2 would be", "v@b-3 would be")
	g.fails(exitFailed, "no volume", "snapshot", "prune", "v,missing", "--match", "b-*", "--keep", "1")
	g.run("snapshot", "prune", "v", "--match", "b-*", "--keep", "2")
	if got := strings.Join(g.snapshotNames("v"), " "); got != "manual b-1 b-3 b-4" {
		t.Errorf("the snapshots are %s", got)
	}
}

// faultyClient comes before isergate in the service's path. It runs /run/fault in place of "snapshot create".
const faultyClient = `
mkdir -p /usr/local/bin
cat >/usr/local/bin/isergate <<'END'
#!/bin/bash
create() { /usr/bin/isergate "${arguments[@]}"; }
arguments=("$@")
[[ $* == *"snapshot create"* && -e /run/fault ]] || exec /usr/bin/isergate "$@"
fsfreeze --freeze /srv/db || fsfreeze --freeze /srv/db-log || touch /run/was-frozen
. /run/fault
END
chmod +x /usr/local/bin/isergate
`

const insideSystemd = `
inside() { nsenter -t "$(pgrep -ox systemd)" -p -m "$@"; }
`

// startSystemd runs systemd in namespaces of its own, with a copy of the present mounts.
const startSystemd = `
systemd-machine-id-setup # a first boot would enable every unit, iscsid too
rm -r /usr/lib/systemd/system/sysinit.target.wants /usr/lib/systemd/system/sockets.target.wants/*udev*
env -u BASH_ENV container=lab setsid unshare -pfm --mount-proc /lib/systemd/systemd --unit=basic.target </dev/null >/dev/null 2>&1 &
until_true 120 inside systemctl is-active basic.target`

const freezeFunctions = insideSystemd + `
systemctl() { inside systemctl "$@"; }
thawed() { for mount; do fsfreeze --freeze $mount; fsfreeze --unfreeze $mount; done; }
# fails TEXT: a run fails, and logs the text.
fails() {
	systemctl reset-failed
	if systemctl start isergate-freeze@db.service; then return 1; fi
	until_true 30 logged "$1"
}
logged() { inside journalctl -t isergate-freeze -t systemd | grep "$1"; }
trap '[ $? = 0 ] || { echo "failed: $BASH_COMMAND"; inside journalctl -n 40; }' EXIT
`

// The service runs under systemd, on ext4 and XFS. The first API address has no gateway.
func (h *recipeHost) freeze() {
	t, g := h.t, h.gateway
	stageBinary(t, h.site.dir)
	h.Upload(h.site.dir+"/isergate", "/usr/bin/isergate")
	setup := "chmod +x /usr/bin/isergate\n"
	for _, name := range []string{"isergate-freeze", "isergate-freeze@.service", "isergate-freeze@.timer"} {
		setup += installDeployFile(t, "freeze/"+name, "/usr/share/doc/isergate/examples/freeze")
	}
	h.Run(insideSystemd + setup + "mkdir -p /usr/local/sbin\n" + startSystemd)
	h.follow(sectionBlocks(t, freezingPage, "Install the timer"), "/etc/isergate/ca.pem", h.site.ca())

	others := append(g.snapshotNames("db"), "frozen-db-daily-20200101T000000Z", "manual")
	want := slices.Clone(others)
	for hour := range 24 {
		want = append(want, fmt.Sprintf("frozen-db-20200101T%02d0000Z", hour))
	}
	for _, name := range want[len(others)-2:] {
		g.run("snapshot", "create", "db,db-log", name)
	}
	block := strings.NewReplacer("gw1:8443", labtest.Portal(t, freeAddress(t)), "gw2:8443", labtest.Portal(t, h.site.listens[0]), ",https://gw3:8443", "").
		Replace(sectionBlocks(t, freezingPage, "Freeze file systems")[0])
	h.Run(freezeFunctions + "echo not synced >/srv/db/cached\n" + block + `
thawed /srv/db /srv/db-log
systemctl list-timers | grep isergate-freeze@db.service
systemctl stop isergate-freeze@db.timer`)
	got := g.snapshotNames("db")
	if want = slices.Delete(want, len(others), len(others)+1); !slices.Equal(got[:len(got)-1], want) {
		t.Fatalf("the snapshots are %q, want a new one after %q", got, want)
	}
	g.wantCleanExt4("db")

	h.Run(faultyClient)
	want = append(got, g.snapshotNames("db-log")...)
	unchanged := func(name string) {
		if got := append(g.snapshotNames("db"), g.snapshotNames("db-log")...); !slices.Equal(got, want) {
			t.Fatalf("%s: the snapshots are %q, want %q", name, got, want)
		}
	}
	for _, c := range []struct{ name, fault, logged string }{
		{"refused", "arguments+=(--retain); create", "cannot label or retain"},
		{"no reply", "create; sleep infinity", "sending signal KILL"},
		{"killed", "create; kill -KILL $(systemctl show -P MainPID isergate-freeze@db); sleep infinity", "code=killed"},
		{"thawed early", "fsfreeze --unfreeze /srv/db; create", "may have ended before"},
	} {
		h.Run(freezeFunctions + fmt.Sprintf("echo '%s' >/run/fault\nfails '%s'\nrm /run/was-frozen /run/fault\nthawed /srv/db /srv/db-log", c.fault, c.logged))
		unchanged(c.name)
	}
	h.Run(freezeFunctions + "disk=" + mapOf(g.show("db").NAA) + `
in_state() { systemctl show -P ActiveState isergate-freeze@db | grep -x $1; }
echo dirty >/srv/db/dirty
dmsetup suspend --nolockfs $disk
systemctl start --no-block isergate-freeze@db
until_true 120 pgrep -x -r D fsfreeze
systemctl kill -s KILL isergate-freeze@db
until_true 60 in_state deactivating
sleep 3 # time for a thaw that would come too early
dmsetup resume $disk
until_true 120 in_state failed
thawed /srv/db /srv/db-log`)
	unchanged("killed while the freeze waits for the disk")

	h.Run(freezeFunctions + `
fsfreeze --freeze /srv/db-log
fails 'db-log: freeze failed'
fsfreeze --unfreeze /srv/db-log
thawed /srv/db
inside umount /srv/db-log
fails 'not a mount point'
thawed /srv/db`)
	unchanged("frozen by another program, and unmounted")
}

// agentBoot replaces the lab's /lab/boot. The guest keeps changing a file on its third disk.
const agentBoot = `#!/bin/bash
export PATH=/usr/sbin:/usr/bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t tmpfs tmpfs /run
modprobe virtio_console
mount -o ro,X-mount.mkdir /dev/vdb /run/packages
mkfs.ext4 -q /dev/vdc
mount /dev/vdc /mnt
echo not synced >/mnt/cached
LD_LIBRARY_PATH=/run/packages/usr/lib/x86_64-linux-gnu /run/packages/usr/sbin/qemu-ga -p /dev/vport*p1 -t /run -f /run/pid &
while sleep 0.5; do echo $SECONDS >/mnt/clock && echo wrote; done
`

// The script freezes a Linux guest of libvirt through the real agent. The test runs the steps in
// place of systemd, which TestLinuxRecipes covers.
func TestHypervisorFreezesAGuest(t *testing.T) {
	t.Parallel()
	h := newVMHost(t, freeAddress(t))
	testtier.System.Need(t, "dumpe2fs", "debugfs")
	files, err := lab.Find()
	if err != nil {
		t.Skip(err)
	}
	packages, err := lab.BuildPackages(t.Context(), []string{"qemu-guest-agent"})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(h.dir+"/boot", []byte(agentBoot), 0o755); err != nil {
		t.Fatal(err)
	}
	site := newDriverSite(t)
	g := site.start()
	g.run("volume", "create", "vm1", "--size", "32MiB", "--target", target)
	g.run("acl", "add", target, hypervisor)
	token := strings.TrimSpace(g.run("token", "create", "kvm1", "--role", "snapshotter", "--prefix", "vm1"))
	// libvirt's user cannot read the originals.
	must(t, "cp", "--no-preserve=mode", files+"/vmlinux", files+"/initrd.img", files+"/disk.img", packages, site.ca(), binary, repoRoot+"/deploy/freeze/isergate-freeze", h.dir)
	must(t, "chmod", "a+rwx", h.dir+"/disk.img", h.dir+"/isergate")
	must(t, "debugfs", "-w", "-R", "rm /lab/boot", h.dir+"/disk.img")
	must(t, "debugfs", "-w", "-R", "write "+h.dir+"/boot /lab/boot", h.dir+"/disk.img")

	defer h.run("virsh destroy vm1 || true")
	h.run(fmt.Sprintf(`
virsh create /dev/stdin <<END
<domain type='qemu'>
  <name>vm1</name><memory unit='MiB'>512</memory><features><acpi/></features>
  <os>
    <type arch='x86_64'>hvm</type><kernel>$PWD/vmlinux</kernel><initrd>$PWD/initrd.img</initrd>
    <cmdline>console=ttyS0 quiet mitigations=off no_timer_check cryptomgr.notests</cmdline>
  </os>
  <devices>
    <disk type='file'><source file='$PWD/disk.img'/><target dev='vda' bus='virtio'/></disk>
    <disk type='file'><source file='$PWD/%s'/><target dev='vdb' bus='virtio'/><readonly/></disk>
    <disk type='network'>
      <source protocol='iscsi' name='%s/0'><host name='127.0.0.1' port='%s'/><initiator><iqn name='%s'/></initiator></source>
      <target dev='vdc' bus='virtio'/>
    </disk>
    <channel type='unix'><source mode='bind' path='$PWD/agent'/><target type='virtio' name='org.qemu.guest_agent.0'/></channel>
    <serial type='pty'/>
  </devices>
</domain>
END
until virsh domtime vm1 2>/dev/null; do sleep 1; done`, filepath.Base(packages), target, strings.TrimPrefix(g.portal, "127.0.0.1:"), hypervisor))

	job := fmt.Sprintf("echo %s >token\nset -a\nAPI=%s CA=$PWD/ca.pem TOKEN=$PWD/token KEEP=1 PATH=$PWD:$PATH RUNTIME_DIRECTORY=$(mktemp -dp $PWD)\n", token, site.urls()) +
		fenced(manualSection(t, freezingPage, "Freeze a guest"), "ini")[0] + `
step() { bash isergate-freeze $1 vm1; }
writes_again() { local n=$(grep -c wrote console); until [ $(grep -c wrote console) -gt $((n + 1)) ]; do sleep 0.2; done; }
`
	h.run(job + "step take; step prune; step finish; writes_again")
	g.wantCleanExt4("vm1")
	want := g.snapshotNames("vm1")

	// The script is killed while the guest is frozen.
	killed := job + `
mkdir -p faulty
printf '%s\n' '#!/bin/bash' '[[ $* != *"snapshot create"* ]] || exec kill -KILL $SCRIPT' "exec $PWD/isergate \"\$@\"" >faulty/isergate
chmod +x faulty/isergate
(SCRIPT=$BASHPID PATH=$PWD/faulty:$PATH; exec bash isergate-freeze take killed) && exit 1
virsh domtime vm1 && exit 1
`
	h.run(killed + "step finish; writes_again")

	// Another program's freeze stays.
	mentions(t, h.run(job+"virsh domfsfreeze vm1; step take && exit 1; step finish; virsh domfsthaw vm1"), "Thawed 3")

	// The thaw gives up once the guest has stopped.
	h.run(killed + "virsh destroy vm1; step finish")
	if got := g.snapshotNames("vm1"); !slices.Equal(got, want) {
		t.Errorf("the snapshots are %q, want %q", got, want)
	}
}
