package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
	"github.com/isergate/isergate/objectstore/s3test"
)

// guideSite runs the blocks of docs/start/production.md. Its machines are directories on this one, and
// testdata/machine.sh stands in for apt, ssh and systemd. The S3 server is real.
type guideSite struct {
	t      *testing.T
	dir    string
	values map[string]string // of the variables that the reader is to replace
	edits  map[string]*strings.Replacer
	portal string       // of gw2, which stays up
	posts  atomic.Int64 // to the webhook
}

var (
	guideNodes = []string{"gw1", "gw2", "gw3"}
	assignment = regexp.MustCompile(`(?m)^([A-Z0-9_]+)=\S+$`)
)

// newGuideSite prepares the machines. With advertise, the nodes announce their portals to a guest.
func newGuideSite(t *testing.T, advertise bool) *guideSite {
	testtier.System.Need(t, "bash", "flock", "curl", "promtool", "qemu-img", "mke2fs", "debugfs")
	dir, err := os.MkdirTemp("", "isergate-guide-") // short: a socket's path is limited
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	s := &guideSite{t: t, dir: dir, edits: map[string]*strings.Replacer{}}
	store := s3test.New(t, s3test.Versitygw)
	if err := store.CreateBucket(t.Context(), "isergate"); err != nil {
		t.Fatal(err)
	}
	webhook := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { s.posts.Add(1) }))
	t.Cleanup(webhook.Close)
	s.values = map[string]string{
		"BUCKET": store.URL("isergate", "site1"), "S3_KEY": store.AccessKey, "S3_SECRET": store.SecretKey,
		"WEBHOOK": webhook.URL, "INITIATOR": linuxInitiator, "ADDRESS": "127.0.0.1",
	}
	deploy, _ := filepath.Abs(repoRoot + "/deploy")
	metrics := map[string]string{"gw1": freeAddress(t), "gw2": freeAddress(t), "gw3": freeAddress(t)}
	for _, name := range append([]string{"db1", "mon", "dr"}, guideNodes...) {
		root, portal := filepath.Join(dir, name), freeAddress(t)
		must(t, "mkdir", "-p", root+"/etc/isergate", root+"/etc/prometheus")
		announced := portal
		if advertise {
			announced += ",advertise=" + labtest.Portal(t, portal)
		}
		if name == "gw2" {
			s.portal = portal
		}
		movePorts := ""
		for port, to := range map[int]string{3260: announced, 3262: freeAddress(t), 8443: freeAddress(t), 8444: freeAddress(t), 9326: metrics[name]} {
			movePorts += fmt.Sprintf("sed -i 's| 127.0.0.1:%d$| %s|' etc/isergate/isergate.yaml\n", port, to)
		}
		s.edits[name] = strings.NewReplacer(
			"-cC /etc/", "-cC etc/", "/etc/", root+"/etc/", "/usr/share/doc/isergate/examples", deploy,
			"isergate init", "isergate init --dir etc/isergate --data-dir data"+smallInit,
			"systemctl enable", movePorts+"systemctl enable", "127.0.0.1:3260", portal,
			"10.0.0.1:9326", metrics["gw1"], "10.0.0.2:9326", metrics["gw2"], "10.0.0.3:9326", metrics["gw3"],
		)
	}
	t.Cleanup(func() {
		for _, name := range guideNodes {
			_ = exec.Command("env", "-C", filepath.Join(dir, name), "sh", "-c", "kill -9 $(cat pid) && flock lock true").Run() // it may be stopped
			if log, _ := os.ReadFile(filepath.Join(dir, name, "gateway.log")); t.Failed() {
				t.Logf("log of %s:\n%s", name, digest(string(log)))
			}
		}
	})
	return s
}

const smallInit = " --journal 256MiB --read-cache 256MiB"

// fill gives a block's variables the values of the site and machine.
func (s *guideSite) fill(machine, block string) string {
	s.values["NODE"], s.values["ZONE"] = machine, "zone-"+machine
	return assignment.ReplaceAllStringFunc(block, func(line string) string {
		name, _, _ := strings.Cut(line, "=")
		if value, set := s.values[name]; set {
			return fmt.Sprintf("%s='%s'", name, value)
		}
		return line
	})
}

func (s *guideSite) run(machine, block string) string {
	s.t.Helper()
	script := fileText(s.t, "testdata/machine.sh") + s.fill(machine, s.edits[machine].Replace(block))
	// The S3 keys must come from the guide, not from the environment.
	env := append(new(s3test.Server).Env(), "site="+s.dir)
	return runManual(s.t, filepath.Join(s.dir, machine), script, env...)
}

// follow runs the whole guide, and passes the blocks of the host to onHost.
func (s *guideSite) follow(onHost func(block string)) {
	t, page := s.t, fileText(s.t, repoRoot+"/docs/start/production.md")
	if err := os.WriteFile(s.dir+"/mon/etc/prometheus/prometheus.yml", []byte(s.edits["mon"].Replace(fenced(page, "yaml")[0])), 0o600); err != nil {
		t.Fatal(err)
	}
	var out string
	for _, block := range fenced(page, "sh") {
		where, _, _ := strings.Cut(strings.TrimPrefix(block, "# On "), "\n")
		machines := strings.Split(where, " and ")
		for _, machine := range machines {
			switch {
			case machine == "db1":
				onHost(block)
			case s.edits[machine] == nil:
				t.Fatalf("this block names no machine:\n%s", block)
			default:
				out += s.run(machine, block)
			}
		}
	}
	mentions(t, out, "3 of 3 replicas in sync", "written without gw1\n", "rules found")
	if s.posts.Load() == 0 {
		t.Error("the webhook received nothing")
	}
	if v := s.volume(); !v.Protected || v.Policy.Ack != "quorum" || v.State != "available" {
		t.Errorf("after the drill the volume is %+v", v)
	}
}

func (s *guideSite) volume() (v api.Volume) {
	out := must(s.t, binary, "volume", "show", "db", "-o", "json", "--api", "unix:"+s.dir+"/gw2/data/api.sock")
	if err := json.Unmarshal([]byte(out), &v); err != nil {
		s.t.Fatal(err)
	}
	return v
}

// Without a guest, QEMU takes the host's place: it writes a file system while gw1 is stopped.
func TestProductionGuide(t *testing.T) {
	t.Parallel()
	s := newGuideSite(t, false)
	s.follow(func(block string) {
		if strings.Contains(block, "/srv/db/proof") {
			s.run("db1", `
mkdir files
echo 'written without gw1' >files/proof
mke2fs -q -t ext4 -d files disk.raw 8M
qemu-img convert -n -f raw --target-image-opts disk.raw \
	driver=iscsi,transport=tcp,portal=`+s.portal+`,target=iqn.2026-11.com.example:db,lun=0,initiator-name=`+linuxInitiator+`,user=db1,password-secret=chap \
	--object secret,id=chap,data="$(<chap.secret)"`)
		}
	})
}

// The host is a guest with Debian's open-iscsi and multipath-tools.
func TestLinuxProductionGuide(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	guest, s := bootMultipathHost(t), newGuideSite(t, true)
	s.follow(func(block string) {
		if s.values["NAA"] == "" {
			s.values["NAA"] = s.volume().NAA
			for _, file := range []string{"connect.sh", "chap.secret", "99-isergate.rules"} {
				guest.Upload(filepath.Join(s.dir, "db1", file), "/root/"+file)
			}
		}
		// This udevd was started without systemd's socket, and sometimes drops a control connection.
		block = strings.Replace(block, "udevadm control", "until_true 30 udevadm control", 1)
		t.Log(guest.Run("cd /root; apt() { :; }\n" + s.fill("db1", block)))
	})
	guest.Run(multipathFunctions + `
until_true 120 ready ` + mapOf(s.values["NAA"]) + ` 3
[ "$(sort -u /sys/class/scsi_disk/*/max_retries)" = -1 ]
umount /srv/db
mount /srv/db
grep 'written without gw1' /srv/db/proof`)
}

// guideUnderSystemd runs the guide's first block as written, with the real package and service.
func guideUnderSystemd(t *testing.T, deb string) {
	s, g := newGuideSite(t, false), bootSystemd(t, deb)
	s.values["ADDRESS"] = lab.Address
	for _, name := range []string{"BUCKET", "WEBHOOK"} {
		s.values[name] = strings.Replace(s.values[name], "127.0.0.1", lab.Host, 1)
	}
	block := strings.ReplaceAll(s.fill("gw1", manualBlocks(t, "start/production.md")[0]), "isergate init", "isergate init"+smallInit)
	t.Log(g.Run(systemdLibrary + `
apt() { install_deb; }
systemctl() { inside systemctl "$@"; }
` + block + `
isergate volume create v --size 1MiB --ack object
isergate webhook test
[ "$(ps -o user= -C isergate)" = isergate ]`))
}
