package e2e

import (
	"os"
	"strings"
	"testing"
)

func TestConnectCommandsWork(t *testing.T) {
	t.Parallel()
	need(t, "qemu-img")
	const secret = "0123456789abcdef"
	g := newGateway(t).start()
	g.run("volume", "create", "v", "--size", "8M", "--target", target, "--lun", "2")
	if text := g.run("target", "connect", target); !strings.Contains(text, "isergate acl add") {
		t.Errorf("no word of the missing ACL entry:\n%s", text)
	}
	if err := os.WriteFile(g.dir+"/secret", []byte(secret), 0o600); err != nil {
		t.Fatal(err)
	}
	g.run("acl", "add", target, "iqn.2026-11.com.example:host", "--chap-user", "o'neil,$x", "--chap-secret-file", g.dir+"/secret")
	script := g.run("target", "connect", target, "--for", "QEMU")
	r := execute(t, []string{"CHAP_SECRET=" + secret}, "sh", "-ec", "cd "+g.dir+"\n"+script)
	if !strings.Contains(r.stdout, "8388608 bytes") || strings.Contains(script, secret) {
		t.Errorf("%s\n%+v", script, r)
	}
	g.fails(exitUsage, "use one of linux,", "target", "connect", target, "--for", "vms")
}

func TestConnectNamesTheFloatingAddress(t *testing.T) {
	t.Parallel()
	for options, want := range map[string]string{
		",redirect=owner,advertise=192.0.2.9:3261":                "file.portal=192.0.2.9:3261,",
		",redirect=owner,advertise=192.0.2.9:3261,transport=iser": "This host has no failover",
		",redirect=owner":           "This host has no failover",
		",advertise=192.0.2.9:3261": "This host has no failover",
	} {
		g := newGateway(t, "--portal", freeAddress(t)+options).start()
		g.run("host", "add", "kvm1", hypervisor)
		g.run("volume", "create", "v", "--size", "8M", "--host", "kvm1")
		mentions(t, g.run("host", "connect", "kvm1", "--for", "qemu"), want)
	}
}

// printedCommands logs in with the output of "target connect".
func (l *linux) printedCommands(transport string) {
	kind := map[string]string{"tcp": "linux", "iser": "linux-iser"}[transport]
	l.run(transport, l.gateway.run("target", "connect", linuxTarget, "--for", kind)+"until_true 60 disk $transport $target")
}
