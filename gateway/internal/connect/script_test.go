package connect

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

// These tests check the script's decisions on a host that is a directory. The site lab runs it on a real one.

// stubs record their arguments, print the file said/PROGRAM, and fail for the command $broken. A portal has one node
// record, as in open-iscsi. A login succeeds once, if the directory "next" holds its session.
const stubs = `
for p in multipath mpathpersist dmsetup modprobe ip ping udevadm sleep sync findmnt; do
	eval "$p() { echo $p \"\$*\" >>calls; cat said/$p 2>/dev/null || true; [ \"$p \${1-}\" != \"\$broken\" ]; }"
done
seq() { echo 1; }
mkdir -p records
iscsiadm() {
	printf '%s\n' "$*" >>calls
	case "$*" in
	"-m node -T $target") cat records/* ;;
	*"-I default -o new") printf '` + tcpRecord + `\n' >"records/$portal" ;;
	*"-I iser -o new") printf '` + iserRecord + `\n' >"records/$portal" ;;
	*"-o update"*) { grep -vF "${10} =" "records/$portal"; printf '%s = %s\n' "${10}" "${12}"; } >new && mv new "records/$portal" ;;
	*"-o delete") rm "records/$portal" || return 21 ;;
	*"-m session"*--logout) rm -r "sys/class/iscsi_session/session$4" ;;
	*--login | *"-o new")
		if find_session && { on_transport || [ -z "${old-}" ]; } && [ "$2" = node ]; then return 15; fi
		mv next sys/class/iscsi_session/session2 2>/dev/null || { echo 'connection timed out' >&2; return 8; } ;;
	*--rescan) ;;
	*) cat "records/$portal" && echo '# END RECORD' ;;
	esac
}
multipathd() { echo multipathd "$*" >>calls; case "$*" in show*) cat "multipathd/$2";; esac; }
`

const (
	defaultTimers = "node.conn[0].timeo.noop_out_interval = 5\nnode.conn[0].timeo.noop_out_timeout = 5"
	tcpRecord     = "iface.iscsi_ifacename = default\niface.transport_name = tcp\n" + defaultTimers
	iserRecord    = "iface.iscsi_ifacename = iser\niface.transport_name = iser\n" + defaultTimers

	session = "sys/class/iscsi_session/session1/"
	path    = session + "device/target0/0:0:0:7/"
)

// connectedHost has the disk of testSetup, through one path.
var connectedHost = map[string]string{
	"etc/iscsi/initiatorname.iscsi": "## comment\nInitiatorName=iqn.a",
	session + "targetname":          "iqn.t",
	session + "state":               "LOGGED_IN",
	"sys/class/iscsi_connection/connection1:0/persistent_address": "::1",
	"sys/class/iscsi_connection/connection1:0/persistent_port":    "3260",
	path + "wwid":                 "naa.6a",
	path + "block/sda/size":       "2048",
	"sys/block/sda/device/delete": "",
	"sys/block/sda/holders/dm-0":  "",
	"sys/block/dm-0/slaves/sda":   "",
	"sys/block/dm-0/size":         "2048",
	"sys/block/dm-0/dm/name":      "mpatha",
	"sys/block/dm-0/dm/uuid":      "mpath-36a",
	api.MultipathDevice("6a"):     "",
	"multipathd/daemon":           "pid 1 idle",
	"multipathd/paths":            "36a:sda:active",
	"multipathd/maps":             "36a:dm-0",
	"lib/udev/scsi_id":            "#!/bin/sh\nexit 1",
}

// runScript runs a script from standard input, on connectedHost with some files changed. The calls
// end with the node record and the multipath settings that it has left.
func runScript(t *testing.T, s Setup, changes map[string]string, broken string) (out, calls string, _ error) {
	t.Helper()
	dir, files := t.TempDir(), maps.Clone(connectedHost)
	maps.Copy(files, changes)
	for name, text := range files {
		if path := filepath.Join(dir, name); os.MkdirAll(filepath.Dir(path), 0o700) != nil || os.WriteFile(path, []byte(text+"\n"), 0o700) != nil {
			t.Fatal("cannot write", path)
		}
	}
	text, err := Script(s)
	if err != nil {
		t.Fatal(err)
	}
	relative := strings.NewReplacer("/etc/", "etc/", "/dev/disk/", "dev/disk/", "/sys/", "sys/", "/run/", "run/", "/var/", "var/", "/lib/", "lib/", "has mpathconf", "false")
	cmd := exec.Command("sh")
	cmd.Dir, cmd.Stdin = dir, strings.NewReader("broken="+shell(broken)+stubs+relative.Replace(text))
	said, err := cmd.CombinedOutput()
	recorded, _ := os.ReadFile(dir + "/calls")
	for _, name := range []string{"records/[::1]:3260", "etc/multipath/conf.d/00-isergate.conf"} {
		left, _ := os.ReadFile(dir + "/" + name)
		recorded = append(recorded, left...)
	}
	return string(said), string(recorded), err
}

func testSetup(initiator, secret string) Setup {
	both := []string{"iser", "tcp"}
	return Setup{
		Host: initiator, Initiator: initiator,
		Paths: []api.Path{
			{Address: "[::1]:3260", Node: "a", Transports: both, Fabrics: []string{"RoCE"}, Online: true},
			{Address: "down:3260", Node: "b", Transports: both},
		},
		Logins: []Login{{
			Target: "iqn.t", CHAP: &api.Credentials{User: "u", Secret: secret, MutualUser: "m", MutualSecret: secret},
			Disks: []api.Attachment{{Volume: "db", NAA: "6a", LUN: 7, SizeBytes: 1 << 20}},
		}},
	}
}

func TestScriptKeepsTextAsText(t *testing.T) {
	const initiator, secret = `iqn.a'$(exit)"\n;*`, "a'$(exit)\"\n) `exit` \\"
	out, calls, err := runScript(t, testSetup(initiator, secret), map[string]string{"etc/iscsi/initiatorname.iscsi": "InitiatorName=" + strings.ToUpper(initiator)}, "")
	for _, want := range []string{"-p [::1]:3260 -I default -o new", "password -v " + secret + "\n", "password_in -v " + secret + "\n", "-p [::1]:3260 --login", "-p down:3260 -I default -o new"} {
		if err != nil || !strings.Contains(calls, want) {
			t.Errorf("%v: want %s in:\n%s%s", err, want, calls, out)
		}
	}
	if strings.Contains(calls, "down:3260 --login") || !strings.Contains(out, "no path through down:3260") || strings.Contains(out, "through [::1]") || !strings.Contains(out, "db is dev/disk/") {
		t.Errorf("with an offline node:\n%s%s", calls, out)
	}
}

func TestScriptOutcomes(t *testing.T) {
	detached := files{path + "wwid": "naa.6b"}
	for name, c := range map[string]struct {
		files              files
		broken             string
		says, calls, never string // it succeeds if it says "db is"
	}{
		"connected":                {says: "db is", calls: "initial_login_retry_max", never: "multipath -f"},
		"another host":             {files: files{"etc/iscsi/initiatorname.iscsi": "InitiatorName=iqn.b"}, says: "is not host iqn.a", never: " "},
		"no multipathd":            {files: files{"multipathd/daemon": ""}, says: "multipathd does not answer", never: "--login"},
		"a step fails":             {broken: "multipath -a", says: "multipath does not register disk db", never: "--login"},
		"udev fails":               {broken: "udevadm trigger", says: "failed to configure multipath", never: "--login"},
		"a blacklist":              {files: files{"multipathd/paths": "", "said/multipath": "1.5 | sda: device node name blacklisted"}, says: "hides /dev/sda (device node name blacklisted)", never: "resize"},
		"another disk's blacklist": {files: files{"multipathd/maps": "", "said/multipath": "sdb: wwid 3 blacklisted"}, says: "disk db has not appeared", never: "resize"},
		"no login":                 {files: files{session + "state": "FAILED"}, says: "no TCP login has succeeded", calls: "--logout", never: "--rescan"},
		"no map":                   {files: files{"multipathd/maps": ""}, says: "disk db has not appeared", never: "resize"},
		"a map without paths":      {files: files{"multipathd/paths": "36a:sda:undef"}, says: "disk db has no working path", never: "resize"},
		"a path of size 0":         {files: files{path + "block/sda/size": "0"}, says: "disk db has no working path", never: "resize"},
		"a small map":              {files: files{"sys/block/dm-0/size": "1024"}, says: "disk db still has its old size", calls: "resize map mpatha", never: "multipath -f"},
		"a disk grew later":        {files: files{path + "block/sda/size": "4096"}, says: "disk db still has its old size", calls: "resize map mpatha", never: "multipath -f"},
		"a stale map":              {files: detached, says: "db is", calls: "multipath -f mpatha", never: "--logout"},
		"a stale map in use":       {files: detached, broken: "multipath -f", says: "mpatha is still in use", calls: "disablequeueing map mpatha", never: "--rescan"},
		"a newer disk":             {files: files{path + "wwid": "naa.6b", "lib/udev/scsi_id": "#!/bin/sh\necho 36b"}, says: "db is", never: "mpatha"},
	} {
		out, calls, err := runScript(t, testSetup("iqn.a", "secret"), c.files, c.broken)
		if (err == nil) != (c.says == "db is") || !strings.Contains(out, c.says) || !strings.Contains(calls, c.calls) || strings.Contains(calls, c.never) {
			t.Errorf("%s: %v\n%s%s", name, err, calls, out)
		}
	}
}

func TestUdevRuleIsTheShippedOne(t *testing.T) {
	shipped, err := os.ReadFile("../../../deploy/udev/99-isergate.rules")
	text, _ := Script(testSetup("iqn.a", "secret"))
	rules := regexp.MustCompile(`(?m)^ACTION.*`).FindAllString(string(shipped), -1)
	missing := slices.ContainsFunc(rules, func(rule string) bool { return !strings.Contains(text, rule) })
	if rules == nil || missing {
		t.Errorf("the script differs from the shipped file (%v)", err)
	}
}
