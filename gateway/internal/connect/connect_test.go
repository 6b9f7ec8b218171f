package connect

import (
	"cmp"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

// Each script runs with its programs replaced by echo, and must pass a hostile name on as text.
func TestNamesStayText(t *testing.T) {
	const user = `a'$(exit)"<b>,;’`
	acl := api.ACL{Initiator: "iqn.x", CHAPUser: user, MutualUser: "m"}
	h := Host{
		Target: api.Target{Name: "iqn.2026-11.com.example:t", LUNs: []api.LUN{{Number: 1, Volume: "v"}}}, ACL: acl, Initiator: acl.Initiator,
		Portals: []string{"[::1]:3260", "b:3261"}, Disks: []api.Attachment{{LUN: 1, Volume: "v", NAA: "6a"}},
	}
	escaped := map[string]string{"qemu": `a'$(exit)"<b>,,;’`, "libvirt": "a&#39;$(exit)&#34;&lt;b&gt;,;’", "windows": `'a''$(exit)"<b>,;’’'`}
	for _, kind := range api.ConnectKinds() {
		text, err := Text(kind, h)
		if err == nil && kind != "windows" {
			stubs := `for p in iscsiadm modprobe multipathd multipath udevadm qemu-img esxcli; do eval "$p() { echo \"\$@\"; }"; done; virsh() { cat; }; DOMAIN=vm` + "\n"
			cmd := exec.Command("bash", "-ec", stubs+strings.ReplaceAll(text, "/etc/", "etc/"))
			cmd.Dir = t.TempDir()
			var out []byte
			out, err = cmd.CombinedOutput()
			text = string(out)
		}
		if want := cmp.Or(escaped[kind], user); err != nil || !strings.Contains(text, want) {
			t.Errorf("%s: %v: want %s in:\n%s", kind, err, want, text)
		}
	}
}

func TestMultipathStanzaIsTheShippedOne(t *testing.T) {
	shipped, err := os.ReadFile("../../../deploy/multipath/isergate.conf")
	text, _ := Text("multipath", Host{Portals: []string{"a:3260"}})
	if _, stanza, found := strings.Cut(string(shipped), "\ndevices"); !found || !strings.Contains(text, stanza) {
		t.Errorf("hosts.tmpl differs from the shipped file (%v)", err)
	}
}

func TestUnusedPortalsAreNoted(t *testing.T) {
	for _, kind := range api.ConnectKinds() {
		text, err := Text(kind, Host{Portals: []string{"first:3260", "second:3260"}})
		if err != nil || strings.Contains(text, "no failover") == strings.Contains(text, "second") {
			t.Errorf("%s: %v: want either both portals or the note in:\n%s", kind, err, text)
		}
	}
}

// Other initiators keep the nodes' own portals, because a redirect would cost them their reservations.
func TestOnlyQEMUUsesTheFloatingAddress(t *testing.T) {
	h := Host{Disks: []api.Attachment{{Volume: "v"}}, Portals: []string{"first:3260", "second:3260"}, Floating: "vip.example:3261"}
	for _, kind := range api.ConnectKinds() {
		text, err := Text(kind, h)
		want := kind == "qemu" || kind == "libvirt"
		if err != nil || strings.Contains(text, "vip.example") != want {
			t.Errorf("%s: %v: the floating address should appear: %v\n%s", kind, err, want, text)
		}
		if want && strings.Contains(text, "no failover") {
			t.Errorf("%s: the commands deny the failover:\n%s", kind, text)
		}
	}
}

func TestWindowsCombinesCHAPAndMultipath(t *testing.T) {
	text, err := Text("windows", Host{ACL: api.ACL{CHAPUser: "u"}, Portals: []string{"a:3260", "b:3261"}})
	for _, portal := range []string{"'a' -TargetPortalPortNumber 3260", "'b' -TargetPortalPortNumber 3261"} {
		want := "-IsMultipathEnabled $true -TargetPortalAddress " + portal + " -AuthenticationType ONEWAYCHAP -ChapUsername 'u' -ChapSecret $CHAP_SECRET\n"
		if err != nil || !strings.Contains(text, want) {
			t.Errorf("%v: want %s in:\n%s", err, want, text)
		}
	}
}

// Proxmox runs discovery for an iscsi entry, which erases the CHAP settings of the printed commands.
func TestProxmoxStorageHasNoISCSIEntry(t *testing.T) {
	shipped, err := os.ReadFile("../../../deploy/proxmox/storage.cfg")
	if err != nil || strings.Contains(string(shipped), "\niscsi") {
		t.Errorf("%v:\n%s", err, shipped)
	}
}

func TestMultipathExplainsISER(t *testing.T) {
	if text, err := Text("multipath", Host{Portals: []string{"a:3260"}}); err != nil || !strings.Contains(text, "-I iser") {
		t.Errorf("%v: no note on iSER in:\n%s", err, text)
	}
}

func TestSoftwareAdapterNeedsAnIWARPPortal(t *testing.T) {
	for fabric, want := range map[string]bool{"iWARP": true, "RoCE": false} {
		text, err := Text("linux-iser", Host{Portals: []string{"192.0.2.1:3260"}, Fabrics: []string{fabric}})
		if err != nil || !strings.Contains(text, "fabric: "+fabric) || strings.Contains(text, "siw") != want {
			t.Errorf("%s: %v\n%s", fabric, err, text)
		}
	}
}
