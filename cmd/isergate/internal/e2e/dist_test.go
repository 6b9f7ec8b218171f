package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/internal/manual"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
)

// TestDist installs isergate in the ways that the manual describes. ISERGATE_DIST names the output
// of an earlier "make dist" to test instead of a new build.
func TestDist(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	testtier.System.Need(t, "git", "make", "lintian", "rpm", "qemu-io", "skopeo")
	dist := os.Getenv("ISERGATE_DIST")
	if dist == "" {
		dist = t.TempDir()
		must(t, "env", "ARCHES=amd64", repoRoot+"/deploy/dist", dist)
	}
	must(t, "env", "-C", dist, "sha256sum", "--check", "SHA256SUMS")
	deb, rpm := onlyFile(t, dist, "*amd64.deb"), onlyFile(t, dist, "*x86_64.rpm")

	t.Run("lintian", func(t *testing.T) { t.Log(must(t, "lintian", "--fail-on", "error", deb)) })
	t.Run("contents", func(t *testing.T) {
		for _, files := range []string{must(t, "dpkg-deb", "-c", deb), must(t, "rpm", "-qlp", rpm)} {
			mentions(t, files, "/usr/bin/isergate\n", "/etc/isergate/isergate.yaml", "/system/isergate.service", "/sysusers.d/isergate.conf",
				"/man1/isergate-volume-create.1.gz", "/completions/isergate", "/_isergate", "/isergate.fish", "/udev/99-isergate.rules")
			if strings.Contains(files, "/var/lib") {
				t.Error("the package owns the data directory")
			}
		}
	})
	t.Run("drivers", func(t *testing.T) {
		plugin, dir := onlyFile(t, dist, "isergate-proxmox_*_all.deb"), t.TempDir()
		t.Log(must(t, "lintian", "--fail-on", "error", plugin))
		must(t, "dpkg-deb", "-x", plugin, dir)
		must(t, "perl", "-T", "-I"+dir+"/usr/share/perl5", "-I"+proxmoxSource+"/t/lib", "-MPVE::Storage::Custom::IsergatePlugin", "-e1")

		wheel := onlyFile(t, dist, "isergate_cinder-*-py3-none-any.whl")
		mentions(t, must(t, "/usr/bin/python3", "-m", "zipfile", "-l", wheel), "isergate_cinder/driver.py", "isergate_cinder/py.typed", "LICENSE")
		version := must(t, "env", "PYTHONPATH="+wheel, "/usr/bin/python3", "-c", "import isergate_cinder.backend; print(isergate_cinder.__version__)")
		onlyFile(t, dist, "isergate-"+strings.TrimSpace(version)+"-linux-amd64.tar.gz")
	})
	t.Run("csi", func(t *testing.T) {
		dir := t.TempDir()
		must(t, "tar", "-C", dir, "--strip-components=1", "-xf", onlyFile(t, dist, "isergate-csi-*-linux-amd64.tar.gz"))
		mentions(t, must(t, "ls", dir), "Containerfile", "LICENSE\n", "THIRD-PARTY-LICENSES")
		version := strings.TrimSpace(must(t, dir+"/isergate-csi", "version"))
		helm := strings.TrimSpace(must(t, repoRoot+"/.ci/kubernetes")) + "/bin/helm"
		mentions(t, must(t, helm, "template", onlyFile(t, dist, "isergate-csi-"+version+".tgz"), "--set", "api={https://gw:8443},image.repository=r"),
			`"r:`+strings.ReplaceAll(version, "+", "_")+`"`)
		image := t.TempDir()
		must(t, "tar", "-C", image, "-xf", onlyFile(t, dist, "isergate-csi-"+version+"-image-amd64.tar"))
		mentions(t, fileText(t, image+"/manifest.json"), `"localhost/isergate-csi:`+strings.ReplaceAll(version, "+", "_")+`"`)
		must(t, "tar", "-C", image, "-xf", image+"/layer.tar")
		for _, file := range []string{"/isergate-csi", "/LICENSE", "/THIRD-PARTY-LICENSES"} {
			must(t, "cmp", dir+file, image+file)
		}
	})
	t.Run("image", func(t *testing.T) {
		image, dir := onlyFile(t, dist, "isergate-[0-9]*-image-amd64.tar"), t.TempDir()
		mentions(t, must(t, "skopeo", "inspect", "--config", "docker-archive:"+image),
			`"User": "65532:65532"`, `"/usr/bin/isergate"`, `"serve"`, `"PATH=/usr/bin"`, `"/var/lib/isergate": {}`, `"3260/tcp"`)
		must(t, "tar", "-C", dir, "-xf", image)
		mentions(t, must(t, "tar", "-tvf", dir+"/layer.tar", "./var/lib/isergate"), "65532/65532")
		must(t, "tar", "-C", dir, "--no-same-owner", "-xf", dir+"/layer.tar")
		mentions(t, fileText(t, dir+"/etc/ssl/certs/ca-certificates.crt"), "BEGIN CERTIFICATE")
		mentions(t, fileText(t, dir+"/etc/isergate/isergate.yaml"), "- 0.0.0.0:3260")
		mentions(t, must(t, "go", "version", "-m", dir+"/usr/bin/isergate"), "CGO_ENABLED=0", "GOARCH=amd64")
	})
	t.Run("names", func(t *testing.T) {
		for pattern := range packagesInManual(t) {
			onlyFile(t, dist, pattern)
		}
	})
	t.Run("manual", func(t *testing.T) {
		dir := t.TempDir()
		must(t, "dpkg-deb", "-x", deb, dir)
		must(t, "tar", "-C", dir, "-xf", onlyFile(t, dist, "isergate-[0-9]*amd64.tar.gz"))
		for _, readme := range []string{"usr/share/doc/isergate/README.md", "isergate-*/README.md"} {
			if broken, err := manual.BrokenLinks(os.DirFS(filepath.Dir(onlyFile(t, dir, readme)))); len(broken) > 0 || err != nil {
				t.Errorf("beside %s: %q, %v", readme, broken, err)
			}
		}
	})
	t.Run("version", func(t *testing.T) {
		version, next := strings.TrimSpace(must(t, "dpkg-deb", "-f", deb, "Version")), strings.TrimSpace(fileText(t, repoRoot+"/cmd/isergate/VERSION"))
		if version != next && !strings.HasPrefix(version, next+"~dev.") {
			t.Errorf("the package has version %s, which is not %s or a pre-release of it", version, next)
		}
	})
	t.Run("verbs", func(t *testing.T) {
		dir := t.TempDir()
		must(t, "dpkg-deb", "-x", deb, dir)
		program := filepath.Join(dir, "usr/bin/isergate")
		mentions(t, must(t, "go", "version", "-m", program), "-tags=verbs")
		mentions(t, must(t, "rpm", "-qp", "--dump", rpm), strings.Fields(must(t, "sha256sum", program))[0])
		mentions(t, must(t, "dpkg-deb", "-f", deb, "Depends"), "systemd", "libc6 (>= 2.")
		mentions(t, must(t, "rpm", "-qpR", rpm), "systemd", "glibc >= 2.")
		if needed := must(t, "readelf", "-d", program); strings.Contains(needed, "libibverbs") || strings.Contains(needed, "librdmacm") {
			t.Errorf("the program does not start without rdma-core:\n%s", needed)
		}
	})
	t.Run("tarball", func(t *testing.T) {
		dir := t.TempDir()
		must(t, "tar", "-C", dir, "-xf", onlyFile(t, dist, "isergate-[0-9]*amd64.tar.gz"))
		program := onlyFile(t, dir, "*/isergate")
		mentions(t, program, "isergate-"+strings.Fields(must(t, program, "version"))[1]+"-linux")
		runDemo(t, program)
	})
	t.Run("git", func(t *testing.T) {
		clone, program := t.TempDir(), filepath.Join(t.TempDir(), "isergate")
		must(t, "git", "clone", "-q", "file://"+strings.TrimSpace(must(t, "git", "rev-parse", "--show-toplevel")), clone)
		must(t, "make", "-C", clone, "build")
		must(t, "install", filepath.Join(clone, "bin", "isergate"), program)
		must(t, "rm", "-rf", clone)
		runDemo(t, program)
	})
	t.Run("systemd", func(t *testing.T) { debUnderSystemd(t, deb) })
	t.Run("guide", func(t *testing.T) { guideUnderSystemd(t, deb) })
}

func onlyFile(t *testing.T, dir, pattern string) string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(names) != 1 {
		t.Fatalf("%s in %s: %q, %v", pattern, dir, names, err)
	}
	return names[0]
}

// runDemo runs the demo of a program in an empty directory, and writes through to its bucket.
func runDemo(t *testing.T, program string) {
	must(t, "env", "-C", t.TempDir(), "bash", "-ec", `
"$0" serve --demo --portal $1 &
trap 'kill $!; wait $!' EXIT
"$0" status --wait 60s --check
qemu-io -f raw -c "write -P 0xa5 0 1M" -c flush -c "read -P 0xa5 0 1M" iscsi://$1/$2/0
"$0" drain`, program, freeAddress(t), gateway.DemoTarget)
}

// systemdLibrary starts each script of debUnderSystemd. systemd is process 1 of its own PID and
// mount namespaces; the initiator stays outside them.
const systemdLibrary = insideSystemd + `
target=iqn.2026-01.com.example:packaged portal=127.0.0.1:3260 config=/etc/isergate/isergate.yaml
property() { inside systemctl show -P "$1" isergate; }
# The guest's other packages are unpacked, so dpkg does not know them.
install_deb() { inside dpkg --force-depends -i /root/isergate.deb; }
verify() { dd if=$(disk tcp $target) bs=1M count=2 iflag=direct status=none | cmp - /root/pattern; }
logged() { inside journalctl -u isergate | grep "$1"; }
trap '[ $? = 0 ] || { echo "failed: $BASH_COMMAND"; inside journalctl -n 60; }' EXIT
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

// bootSystemd boots a guest that runs systemd and has the package in /root.
func bootSystemd(t *testing.T, deb string) *labtest.Guest {
	disk := filepath.Join(t.TempDir(), "disk")
	must(t, "mke2fs", "-q", "-t", "ext4", disk, "3G")
	g := bootGuest(t, lab.Options{
		MemoryMiB: 2048, Disk: disk,
		Packages: []string{"systemd", "dbus", "dpkg", "dash", "init-system-helpers", "perl-base", "libc-bin", "ibverbs-providers"},
	})
	g.Upload(deb, "/root/isergate.deb")
	g.Run(systemdLibrary + `
mount /dev/vdb /var/lib
mkdir -p /var/lib/{dpkg,iscsi}
touch /var/lib/dpkg/status` + startSystemd)
	return g
}

func debUnderSystemd(t *testing.T, deb string) {
	g := bootSystemd(t, deb)
	for _, step := range []struct{ name, script string }{
		{"serve a LUN as the service user", `
install_deb
sed -i 's/#journal: .*/journal: 256MiB/; s/#listen: 192.*/listen: 127.0.0.1:3262/' $config
inside systemctl enable --now isergate
[ "$(ps -o user= -C isergate)" = isergate ]
isergate volume create v --size 64MiB --target $target
isergate acl add $target iqn.2004-10.com.example:guest
initiator
node tcp $portal $target
head -c 2M /dev/urandom >/root/pattern
dd if=/root/pattern of=$(login tcp $portal $target) bs=1M oflag=direct conv=fsync status=none
verify
inside isergate doctor`},

		{"outlive the stop timeout after cluster init", `
[ "$(property TimeoutStopUSec)" = 45s ]
pgrep -x isergate >/root/pid
isergate cluster init
sleep 50
[ "$(property SubState)" = running ]
pgrep -x isergate | cmp - /root/pid
verify`},

		{"reload under load", `
fio --name=load --filename=$(disk tcp $target) --offset=8M --size=1M --rw=randwrite --direct=1 --verify=crc32c \
	--rate_iops=100 --time_based --runtime=20 --clocksource=clock_gettime --output=/root/fio.log &
written() { awk '{print $5}' /sys/block/$(basename $(disk tcp $target))/stat; }
before=$(written)
loaded() { [ $(written) -gt $before ]; }
until_true 120 loaded
session() { isergate session list --output json | grep started; }
session >/root/session
sed -i 's|#rate: .*|rate: 7MiB/s|' $config
inside systemctl reload isergate
until_true 60 logged 'config_reloaded.*destage.rate'
kill -0 $!
wait $!
echo 'unknown: 1' >>$config
if inside systemctl reload isergate; then false; fi
sed -i '$d' $config
session | cmp - /root/session
pgrep -x isergate | cmp - /root/pid`},

		{"restart on an upgrade, with the edited configuration", `
logout tcp $portal $target
install_deb
grep 7MiB $config
[ "$(pgrep -x isergate)" -ne "$(cat /root/pid)" ]`},

		{"keep the data through a purge and a new installation", `
cp $config /root/
inside dpkg --purge isergate
[ -z "$(pgrep -x isergate || true)" ]
[ ! -e /usr/bin/isergate ]
install_deb
cp /root/isergate.yaml $config
inside systemctl start isergate
until_true 120 isergate status --check
login tcp $portal $target
verify`},

		{"serve an RDMA adapter that appears after the start", `
logout tcp $portal $target
sed -i 's/127.0.0.1:3260/0.0.0.0:3260/' $config
inside systemctl restart isergate
soft_rdma rxe
until_true 120 eval 'isergate status --check | grep "rxe0.*: up"'
node iser 10.0.2.15:3260 $target
cmp -n 2M $(login iser 10.0.2.15:3260 $target) /root/pattern`},
	} {
		t.Logf("%s:\n%s", step.name, g.Run(systemdLibrary+step.script))
	}
}
