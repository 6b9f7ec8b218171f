package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/testtier"
)

// vmHost runs commands from the manual beside a libvirt daemon of its own.
type vmHost struct {
	t    *testing.T
	dir  string // stands for the checkout
	env  []string
	edit *strings.Replacer // adapts the manual and its files to the test
}

func newVMHost(t *testing.T, portal string) *vmHost {
	testtier.Lab.Only(t)
	testtier.System.Need(t, "libvirtd", "virtlogd", "virsh", "qemu-system-x86_64", "qemu-img", "as", "ld")
	dir, err := os.MkdirTemp("", "isergate-vm-") // short: a socket's path is limited
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	host, port, _ := net.SplitHostPort(portal)
	h := &vmHost{t: t, dir: dir, edit: strings.NewReplacer(
		"127.0.0.1", host, "3260", port, "type='kvm'", "type='qemu'",
		"<serial type='pty'/>", "<serial type='file'><source path='"+dir+"/console'/></serial>",
	)}
	files := map[string]string{}
	for _, name := range []string{"deploy/libvirt/pool.xml", "deploy/libvirt/domain.xml", "deploy/qemu/notepad.asm"} {
		files[name] = h.edit.Replace(fileText(t, filepath.Join(repoRoot, name)))
	}
	files["libvirt/libvirtd.conf"] = fmt.Sprintf("host_uuid = %q\n", uuid.NewString()) // a guest migrates only to another host
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	h.env = []string{
		"PATH=" + filepath.Dir(binary) + ":" + os.Getenv("PATH"), "HOME=" + dir, "XDG_CONFIG_HOME=" + dir,
		"XDG_CACHE_HOME=" + dir + "/cache", "XDG_RUNTIME_DIR=" + dir + "/run", "LIBVIRT_AUTOSTART=0",
		"LIBVIRT_DEFAULT_URI=" + h.uri(),
	}
	if os.Getuid() == 0 {
		must(t, "chown", "-R", "65534:65534", dir)
	}
	for _, program := range []string{"virtlogd", "libvirtd"} {
		daemon := h.command(context.Background(), program)
		if err := daemon.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _, _ = daemon.Cancel(), daemon.Wait() })
	}
	h.run("until [ -S run/libvirt/virtlogd-sock ] && virsh pool-list; do sleep 0.2; done")
	return h
}

func (h *vmHost) uri() string {
	return "qemu+unix:///session?socket=" + h.dir + "/run/libvirt/libvirt-sock"
}

// command never runs as root, whose libvirtd would use the machine's own sockets and state.
func (h *vmHost) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = h.dir, h.env, &syscall.SysProcAttr{Setpgid: true}
	if os.Getuid() == 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: 65534, Gid: 65534}
	}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	return cmd
}

func (h *vmHost) run(script string) string {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	cmd := h.command(ctx, "bash", "-euo", "pipefail", "-xc", h.edit.Replace(script))
	var trace strings.Builder
	cmd.Stderr = &trace
	out, err := cmd.Output()
	if err != nil {
		if cmd.Process != nil {
			_ = cmd.Cancel() // its gateways and guests
		}
		h.t.Fatalf("%v\n%s\n%s", err, out, trace.String())
	}
	return string(out)
}

func manualBlocks(t *testing.T, page string) []string {
	return fenced(fileText(t, repoRoot+"/docs/"+page), "sh")
}

func TestHypervisorTutorial(t *testing.T) {
	t.Parallel()
	out := newVMHost(t, freeAddress(t)).run(fileText(t, "testdata/vm-image.sh") + fileText(t, "testdata/vm-clones.sh"))
	var got []string
	for _, m := range regexp.MustCompile(`disk holds: (.*)|Images are (identical)`).FindAllStringSubmatch(out, -1) {
		got = append(got, strings.Join(m[1:], ""))
	}
	want := []string{
		"golden image", "guest 0", "golden image", "guest 1", "golden image", "guest 2",
		"guest 0", "good state", "failed update",
		"good state", // rolled back
		"good state", // at the second site
		"identical", "identical",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q in\n%s", got, want, out)
	}
}

func TestHypervisorLibvirtRecipe(t *testing.T) {
	t.Parallel()
	const vms = "iqn.2026-11.com.example:vms"
	portal := freeAddress(t)
	h := newVMHost(t, portal)
	g := newGateway(t)
	g.args[slices.Index(g.args, "--portal")+1] = portal
	h.run(fileText(t, "testdata/vm-image.sh"))
	g.start().run("volume", "import", h.dir+"/vm-tutorial/golden.qcow2", "vm1", "--target", vms)
	g.run("volume", "create", "data", "--size", "1GiB", "--target", vms)
	g.run("acl", "add", vms, hypervisor)

	defer h.run("virsh destroy vm1 || true")
	blocks := manualBlocks(t, "hosts/hypervisors.md")
	recipe := blocks[slices.IndexFunc(blocks, func(b string) bool { return strings.HasPrefix(b, "virsh") })]
	if out := h.run(recipe); strings.Count(out, "unit:0:0:") != 2 {
		t.Errorf("the pool does not list both LUNs:\n%s", out)
	}
	h.run("until grep 'disk holds: golden image' console; do sleep 0.2; done")
}
