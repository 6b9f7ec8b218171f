package connect

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

// stubs record their arguments. Node records do not exist, and logins exit with $login.
const stubs = `
for p in multipath multipathd udevadm sleep systemctl; do eval "$p() { :; }"; done
iscsiadm() { printf '%s\n' "$*" >>calls; case "$*" in *--login) return $login;; *3260) return 21;; esac; }
`

// runScript runs a script from standard input, on a machine with that initiator name and the disk 6a.
func runScript(t *testing.T, s Setup, initiator, login string) (out, calls string, _ error) {
	t.Helper()
	dir := t.TempDir()
	for name, text := range map[string]string{"etc/iscsi/initiatorname.iscsi": "## comment\nInitiatorName=" + initiator + "\n", api.MultipathDevice("6a"): ""} {
		if path := filepath.Join(dir, name); os.MkdirAll(filepath.Dir(path), 0o700) != nil || os.WriteFile(path, []byte(text), 0o600) != nil {
			t.Fatal("cannot write", path)
		}
	}
	text, err := Script(s)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("sh")
	cmd.Dir, cmd.Stdin = dir, strings.NewReader("login="+login+stubs+strings.NewReplacer("/etc/", "etc/", "/dev/disk/", "dev/disk/").Replace(text))
	said, err := cmd.CombinedOutput()
	recorded, _ := os.ReadFile(dir + "/calls")
	return string(said), string(recorded), err
}

func testSetup(initiator, secret string) Setup {
	return Setup{
		Host: initiator, Initiator: initiator, Paths: []api.Path{{Address: "[::1]:3260", Online: true}, {Address: "down:3260"}},
		Logins: []Login{{Target: "iqn.t", CHAP: &api.Credentials{User: "u", Secret: secret, MutualUser: "m", MutualSecret: secret}, Disks: []api.Attachment{{Volume: "db", NAA: "6a"}}}},
	}
}

func TestScriptKeepsTextAsText(t *testing.T) {
	const initiator, secret = `iqn.a'$(exit)"\n;*`, "a'$(exit)\"\n) `exit` \\"
	out, calls, err := runScript(t, testSetup(initiator, secret), strings.ToUpper(initiator), "0")
	for _, want := range []string{"-p [::1]:3260 -o new", "password -v " + secret + "\n", "password_in -v " + secret + "\n", "-p [::1]:3260 --login", "-p down:3260 -o new"} {
		if err != nil || !strings.Contains(calls, want) {
			t.Errorf("%v: want %s in:\n%s%s", err, want, calls, out)
		}
	}
	if strings.Contains(calls, "down:3260 --login") || !strings.Contains(out, "no path through down:3260") || !strings.Contains(out, "db is dev/disk/") {
		t.Errorf("with an offline node:\n%s%s", calls, out)
	}
}

func TestScriptOutcomes(t *testing.T) {
	s := testSetup("iqn.a", "secret")
	if out, calls, err := runScript(t, s, "iqn.b", "0"); err == nil || calls != "" || !strings.Contains(out, "is not host iqn.a") {
		t.Errorf("on another host: %v\n%s%s", err, calls, out)
	}
	for login, warns := range map[string]bool{"15": false, "8": true} {
		if out, _, err := runScript(t, s, "iqn.a", login); err != nil || strings.Contains(out, "through [::1]:3260") != warns {
			t.Errorf("a login exits with %s: %v\n%s", login, err, out)
		}
	}
	s.Logins[0].Disks[0].NAA = "6b"
	if out, _, err := runScript(t, s, "iqn.a", "0"); err == nil || !strings.Contains(out, "disk db has not appeared") {
		t.Errorf("without the disk: %v\n%s", err, out)
	}
}

func TestUdevRuleIsTheShippedOne(t *testing.T) {
	shipped, err := os.ReadFile("../../../deploy/udev/99-isergate.rules")
	if _, rule, found := strings.Cut(string(shipped), "\nACTION"); !found || !strings.Contains(scriptSource, rule) {
		t.Errorf("script.tmpl differs from the shipped file (%v)", err)
	}
}
