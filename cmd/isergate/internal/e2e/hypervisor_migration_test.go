package e2e

import (
	"fmt"
	"net"
	"strings"
	"testing"
)

// Two libvirt daemons share a host of the kind libvirt, as the manual says. Their guest keeps writing while it
// migrates there and back, and while its disk grows. It is then reverted beside a running neighbour.
func TestHypervisorLiveMigration(t *testing.T) {
	t.Parallel()
	a, b := newVMHost(t, freeAddress(t)), newVMHost(t, freeAddress(t))
	c := startNodes(t, "file://"+t.TempDir(), 3, nil)
	g := c.all[0]
	keeperImage(t, a.dir+"/keeper.qcow2")
	g.run("host", "add", "kvm", hypervisor, "--kind", "libvirt")
	for _, name := range []string{"web", "mail"} {
		g.run("volume", "import", a.dir+"/keeper.qcow2", name)
		g.run("volume", "attach", name, "kvm")
	}
	for _, h := range []*vmHost{a, b} {
		h.run(g.run("host", "connect", "kvm"))
		defer h.run("for guest in $(virsh list --name); do virsh destroy $guest; done")
	}
	for _, name := range []string{"web", "mail"} {
		a.run(fmt.Sprintf(`virsh define /dev/stdin <<'END'
<domain type='qemu'>
  <name>%s</name><memory unit='MiB'>16</memory><os><type arch='x86_64'>hvm</type></os><features><acpi/></features>
  <devices>%s</devices>
</domain>
END
virsh start %[1]s`, name, g.run("host", "connect", "kvm", "--volume", name)))
	}
	advance := func(name string) {
		t.Helper()
		before := g.show(name).Watermarks.Acked.LSN
		c.until(name+" writes", func() bool { return g.show(name).Watermarks.Acked.LSN > before+6 })
	}
	migrate := func(from, to *vmHost) {
		t.Helper()
		_, port, _ := net.SplitHostPort(freeAddress(t))
		from.run(fmt.Sprintf("virsh migrate --live --persistent --undefinesource web '%s' tcp://localhost:%s --listen-address localhost", to.uri(), port))
		mentions(t, to.run("virsh domstate web"), "running")
		advance("web")
	}
	advance("web")
	migrate(a, b)
	b.run(printedCommand(t, g.run("volume", "resize", "web", "+64M"), "virsh blockresize "))
	mentions(t, b.run("virsh domblkinfo web vda"), fmt.Sprint(128<<20))
	migrate(b, a)

	g.run("snapshot", "create", "web", "s")
	advance("web")
	a.run(printedCommand(t, g.try("volume", "revert", "web@s", "--released").stderr, "virsh shutdown ") + "until virsh domstate web | grep 'shut off'; do sleep 0.2; done")
	if state := readKeeper(t, g, "web"); state.AtBoot != 0 {
		t.Fatalf("the guest has booted again: %+v", state)
	}
	revert := func() {
		var reverted result
		c.until("the guest's session has ended", func() bool { reverted = g.try("volume", "revert", "web@s"); return reverted.code == 0 })
		a.run(printedCommand(t, reverted.stdout, "virsh start "))
		advance("web")
	}
	revert()
	a.run("virsh managedsave web") // it too is "shut off"
	revert()
	advance("mail")
	a.run("virsh destroy web; virsh destroy mail")
	if saved, web, mail := readKeeper(t, g, "web@s"), readKeeper(t, g, "web"), readKeeper(t, g, "mail"); web.AtBoot != saved.Writes || mail.AtBoot != 0 {
		t.Errorf("web must have booted from its snapshot, and mail only once: snapshot %+v, web %+v, mail %+v", saved, web, mail)
	}
}

// printedCommand returns the line of a command's steps that has the prefix.
func printedCommand(t *testing.T, steps, prefix string) string {
	t.Helper()
	for line := range strings.Lines(steps) {
		if strings.HasPrefix(line, "  "+prefix) {
			return line
		}
	}
	t.Fatalf("no step begins with %q:\n%s", prefix, steps)
	return ""
}
