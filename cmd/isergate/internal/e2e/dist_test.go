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
			mentions(t, files, "/usr/bin/isergate\n", "/usr/share/isergate/isergate.yaml", "/system/isergate.service", "/sysusers.d/isergate.conf",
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
		mentions(t, must(t, "dpkg-deb", "-f", deb, "Recommends"), "ca-certificates", "rdma-core", "librdmacm1", "ibverbs-providers")
		mentions(t, must(t, "rpm", "-qp", "--recommends", rpm), "ca-certificates", "rdma-core", "librdmacm")
		if needed := must(t, "readelf", "-d", program); strings.Contains(needed, "libibverbs") || strings.Contains(needed, "librdmacm") {
			t.Errorf("the program does not start without rdma-core:\n%s", needed)
		}
	})
	t.Run("iser", func(t *testing.T) {
		dir, g := t.TempDir(), rdmaCoreGuest(t, lab.Options{})
		must(t, "dpkg-deb", "-x", deb, dir)
		g.Upload(filepath.Join(dir, "usr/bin/isergate"), "/usr/bin/isergate")
		t.Log(g.Run("chmod +x /usr/bin/isergate && isergate version"))
		for _, step := range []string{"start", "sizes 128", "logout", "stop"} {
			t.Log(runVerbs(t, g, "rxe", "step_"+step))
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
