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
	store  *s3test.Server
	values map[string]string // of the variables that the reader is to replace
	edits  map[string]*strings.Replacer
	ports  map[string]map[string]string // the addresses of each machine's listeners
	posts  atomic.Int64                 // to the webhook
	// witness is the third node's role.
	witness bool
	// commands counts the commands of each section, by its heading.
	commands map[string]int
}

var (
	guideNodes = []string{"gw1", "gw2", "gw3", "spare", "dr"}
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
	s := &guideSite{t: t, dir: dir, edits: map[string]*strings.Replacer{}, ports: map[string]map[string]string{}, commands: map[string]int{}}
	store := s3test.New(t, s3test.Versitygw)
	s.store = store
	if err := store.CreateBucket(t.Context(), "isergate"); err != nil {
		t.Fatal(err)
	}
	webhook := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { s.posts.Add(1) }))
	t.Cleanup(webhook.Close)
	s.values = map[string]string{
		"BUCKET": store.URL("isergate", "site1"), "S3_KEY": store.AccessKey, "S3_SECRET": store.SecretKey,
		"WEBHOOK": webhook.URL, "INITIATOR": linuxInitiator, "ADDRESS": "127.0.0.1",
	}
	for _, name := range []string{"gw1", "gw2", "gw3", "dr"} {
		s.ports[name] = map[string]string{}
		for _, listener := range []string{"portal", "cluster", "api", "dashboard", "metrics"} {
			s.ports[name][listener] = freeAddress(t)
		}
	}
	s.ports["spare"] = s.ports["gw2"]
	deploy, _ := filepath.Abs(repoRoot + "/deploy")
	for _, name := range append([]string{"db1", "mon"}, guideNodes...) {
		root, flags := filepath.Join(dir, name), " --dir etc/isergate --data-dir data"
		must(t, "mkdir", "-p", root+"/etc/isergate", root+"/etc/prometheus")
		for listener, address := range s.ports[name] {
			flags += " --" + listener + "-port " + strings.TrimPrefix(address, "127.0.0.1:")
		}
		if portal := s.ports[name]["portal"]; advertise && portal != "" {
			flags += " --set portals=" + portal + ",advertise=" + labtest.Portal(t, portal)
		}
		if name == "gw1" { // the others get these from the site
			flags += smallInit
		}
		s.edits[name] = strings.NewReplacer(
			"/etc/", root+"/etc/", "/usr/share/doc/isergate/examples", deploy, "isergate init", "isergate init"+flags,
			"10.0.0.1:9326", s.ports["gw1"]["metrics"], "10.0.0.2:9326", s.ports["gw2"]["metrics"], "10.0.0.3:9326", s.ports["gw3"]["metrics"],
		)
	}
	t.Cleanup(func() {
		for _, name := range guideNodes {
			s.kill(name)
			if log, _ := os.ReadFile(filepath.Join(dir, name, "gateway.log")); t.Failed() {
				t.Logf("log of %s:\n%s", name, digest(string(log)))
			}
		}
	})
	return s
}

func (s *guideSite) kill(name string) {
	_ = exec.Command("env", "-C", filepath.Join(s.dir, name), "sh", "-c", "kill -9 $(cat pid) && rm pid && flock lock true").Run() // it may be stopped
}

const smallInit = " --journal 256MiB --read-cache 256MiB"

// fill gives a block's variables the values of the site and machine.
func (s *guideSite) fill(machine, block string) string {
	s.values["NODE"], s.values["ZONE"], s.values["WITNESS"] = machine, "zone-"+machine, fmt.Sprint(s.witness && machine == "gw3")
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

// countCommands counts a pipeline as one command, and an assignment as none.
func countCommands(block string) (n int) {
	for line := range strings.Lines(strings.ReplaceAll(block, "\\\n", "")) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' && !assignment.MatchString(line) {
			n++
		}
	}
	return n
}

// follow runs the guide up to the rebuild, and passes the blocks of the host to onHost.
func (s *guideSite) follow(onHost func(block string)) {
	t, page := s.t, fileText(s.t, repoRoot+"/docs/start/production.md")
	if err := os.WriteFile(s.dir+"/mon/etc/prometheus/prometheus.yml", []byte(s.edits["mon"].Replace(fenced(page, "yaml")[0])), 0o600); err != nil {
		t.Fatal(err)
	}
	var out string
	for section := range strings.SplitSeq(page, "\n## ") {
		switch heading, _, _ := strings.Cut(section, "\n"); heading {
		case "Rebuild a lost site":
		case "Replace a dead server":
			s.kill("gw2")
			fallthrough
		default:
			out += s.runSection(section, onHost)
		}
	}
	// A new volume's third copy may follow "volume show". The list of nodes is checked for it below.
	mentions(t, out, "Online, ", "rules found", "The drill has passed", "https://"+s.ports["gw1"]["dashboard"])
	if s.posts.Load() == 0 {
		t.Error("the webhook received nothing")
	}
	var cluster api.Cluster
	s.ask("spare", &cluster, "cluster", "list")
	for _, n := range cluster.Nodes {
		if len(cluster.Nodes) != 3 || n.Copies != 1 || n.Witness != (s.witness && n.Name == "gw3") || n.Self && (n.Name != "gw2" || n.Zone != "zone-gw2") {
			t.Errorf("after the replacement the cluster is %+v", cluster)
		}
	}
	s.checkSite("spare")
}

func (s *guideSite) runSection(section string, onHost func(block string)) (out string) {
	heading, _, _ := strings.Cut(section, "\n")
	for _, block := range fenced(section, "sh") {
		where, _, _ := strings.Cut(strings.TrimPrefix(block, "# On "), "\n")
		for machine := range strings.SplitSeq(where, " and ") {
			switch s.commands[heading] += countCommands(block); {
			case machine == "db1":
				onHost(block)
			case s.edits[machine] == nil:
				s.t.Fatalf("this block names no machine:\n%s", block)
			default:
				out += s.run(machine, block)
			}
		}
	}
	return out
}

// rebuild loses all nodes, and runs the rest of the guide.
func (s *guideSite) rebuild() {
	s.run("gw1", "isergate volume wait db --level object")
	for _, name := range guideNodes {
		s.kill(name)
	}
	_, section, _ := strings.Cut(fileText(s.t, repoRoot+"/docs/start/production.md"), "\n## Rebuild")
	section, _, _ = strings.Cut(section, "\n## ")
	s.runSection("Rebuild"+section, nil)
	s.checkSite("dr")
}

// checkSite checks a later node with the files that a client has got from the first.
func (s *guideSite) checkSite(machine string) {
	first, ports := s.dir+"/gw1/etc/isergate/", s.ports[machine]
	mentions(s.t, must(s.t, binary, "--api", "https://"+ports["api"], "--api-ca", first+"ca.pem", "--token-file", first+"api.token", "snapshot", "schedule", "list"), "auto")
	for _, scheme := range []string{"https://", "http://"} {
		must(s.t, "curl", "-fsS", "--noproxy", "*", "--cacert", first+"ca.pem", scheme+ports["dashboard"])
	}
	var v api.Volume
	if s.ask(machine, &v, "volume", "show", "db"); !v.Protected || !v.Encoding.Encrypted || v.Policy.Ack != "quorum" || v.State != "available" {
		s.t.Errorf("at %s the volume is %+v", machine, v)
	}
	mentions(s.t, fileText(s.t, s.dir+"/"+machine+"/etc/isergate/isergate.yaml"), "journal: 256MiB", s.values["WEBHOOK"])
}

func (s *guideSite) ask(machine string, reply any, args ...string) {
	out := must(s.t, binary, append([]string{"-o", "json", "--api", "unix:" + s.dir + "/" + machine + "/data/api.sock"}, args...)...)
	if err := json.Unmarshal([]byte(out), reply); err != nil {
		s.t.Fatal(err)
	}
}

// Without a guest, QEMU takes the host's place: it writes a file system while gw1 is stopped, and reads
// it from the rebuilt site with the same credentials. The third node is a witness, because
// TestReferenceSiteRuns has three servers.
func TestProductionGuide(t *testing.T) {
	t.Parallel()
	s := newGuideSite(t, false)
	s.witness = true
	var a api.Attachment
	disk := func(machine string) string {
		return fmt.Sprintf("--object secret,id=chap,data='%s' driver=iscsi,transport=tcp,portal=%s,target=%s,lun=%d,initiator-name=%s,user=%s,password-secret=chap",
			a.CHAP.Secret, s.ports[machine]["portal"], a.Target, a.LUN, linuxInitiator, a.CHAP.User)
	}
	s.follow(func(block string) {
		if strings.Contains(block, "/srv/db/proof") {
			s.ask("gw2", &a, "volume", "attach", "db", "db1")
			s.run("db1", `
mkdir files
echo 'written without gw1' >files/proof
mke2fs -q -t ext4 -d files disk.raw 8M
qemu-img convert -n -f raw --target-image-opts disk.raw `+disk("gw2"))
		}
	})
	s.rebuild()
	mentions(t, s.run("db1", "qemu-img convert --image-opts "+disk("dr")+" read.raw\ndebugfs -R 'cat /proof' read.raw"), "written without gw1\n")
	for heading, most := range map[string]int{
		"Install the nodes": 11, "Mount the first disk": 7, "Replace a dead server": 4, "Rebuild a lost site": 3,
		"Run a recovery drill": 2 + 1, // and the installation
	} {
		if n := s.commands[heading]; n == 0 || n > most {
			t.Errorf("%q takes %d commands", heading, n)
		}
	}
}

// The host is a guest with Debian's open-iscsi and multipath-tools. It gets no command for the replaced server.
func TestLinuxProductionGuide(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	guest, s := bootMultipathHost(t), newGuideSite(t, true)
	var v api.Volume
	s.follow(func(block string) {
		if strings.Contains(block, "mkfs") {
			s.ask("gw1", &v, "volume", "show", "db")
			s.values["DISK"] = api.MultipathDevice(v.NAA)
			guest.Upload(filepath.Join(s.dir, "db1", "piped"), "/root/piped")
			t.Log(guest.Run("bash --posix </root/piped")) // the guest has no sh
		}
		t.Log(guest.Run("cd /root; apt() { :; }\n" + s.fill("db1", block)))
	})
	guest.Run(multipathFunctions + "until_true 120 ready " + mapOf(v.NAA) + " 3")
	s.run("gw1", "isergate volume move db gw2\nsystemctl stop isergate")
	guest.Run(`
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
