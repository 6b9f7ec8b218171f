package e2e

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/s3test"
)

// guideSite sets up real processes with the commands of the production guide. Its machines are
// directories, so that a test can measure the gateways and be their hosts. testdata/machine.sh stands
// in for apt, ssh and systemd; siteLab has the real ones.
type guideSite struct {
	t      *testing.T
	dir    string
	store  *s3test.Server
	values map[string]string // of the variables that the reader is to replace
	edits  map[string]*strings.Replacer
	ports  map[string]map[string]string // the addresses of each machine's listeners
}

var guideNodes = []string{"gw1", "gw2", "gw3", "spare", "dr"}

func newGuideSite(t *testing.T, webhook string) *guideSite {
	need(t, "bash", "flock", "qemu-img")
	dir, err := os.MkdirTemp("", "isergate-guide-") // short: a socket's path is limited
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	s := &guideSite{t: t, dir: dir, edits: map[string]*strings.Replacer{}, ports: map[string]map[string]string{}}
	store := s3test.New(t, s3test.Versitygw)
	s.store = store
	if err := store.CreateBucket(t.Context(), "isergate"); err != nil {
		t.Fatal(err)
	}
	s.values = map[string]string{
		"BUCKET": store.URL("isergate", "site1"), "S3_KEY": store.AccessKey, "S3_SECRET": store.SecretKey,
		"WEBHOOK": webhook, "INITIATOR": linuxInitiator, "ADDRESS": "127.0.0.1", "WITNESS": "false", "EXTEND_LOCKS": "false",
	}
	for _, name := range []string{"gw1", "gw2", "gw3", "dr"} {
		s.ports[name] = map[string]string{}
		for _, listener := range []string{"portal", "cluster", "api", "dashboard", "metrics"} {
			s.ports[name][listener] = freeAddress(t)
		}
	}
	s.ports["spare"] = s.ports["gw2"]
	for _, name := range guideNodes {
		root, flags := filepath.Join(dir, name), " --dir etc/isergate --data-dir data"
		must(t, "mkdir", "-p", root+"/etc/isergate")
		for listener, address := range s.ports[name] {
			flags += " --" + listener + "-port " + strings.TrimPrefix(address, "127.0.0.1:")
		}
		if name == "gw1" { // the others get these from the site
			flags += " --journal 256MiB"
		}
		s.edits[name] = strings.NewReplacer("/etc/", root+"/etc/", "isergate init", "isergate init"+flags)
	}
	t.Cleanup(func() {
		for _, name := range guideNodes {
			s.kill(name)
			log, _ := os.ReadFile(filepath.Join(dir, name, "gateway.log"))
			if checkLog(t, string(log)); t.Failed() && len(log) > 0 {
				t.Logf("log of %s:\n%s", name, digest(string(log)))
			}
		}
	})
	return s
}

func (s *guideSite) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// node returns a handle for commands to a machine's gateway.
func (s *guideSite) node(machine string) *gatewayProcess {
	return &gatewayProcess{t: s.t, program: binary, dir: s.dir + "/" + machine}
}

func (s *guideSite) portals(machines ...string) (addresses []string) {
	for _, m := range machines {
		addresses = append(addresses, s.ports[m]["portal"])
	}
	return addresses
}

func (s *guideSite) kill(name string) {
	_ = exec.Command("env", "-C", filepath.Join(s.dir, name), "sh", "-c", "kill -9 $(cat pid) && rm pid && flock lock true").Run() // it may be stopped
}

func (s *guideSite) run(machine, block string) string {
	s.t.Helper()
	script := fileText(s.t, "testdata/machine.sh") + fillGuide(machine, s.edits[machine].Replace(block), s.values)
	// The S3 keys must come from the guide, not from the environment.
	env := append(new(s3test.Server).Env(), "site="+s.dir)
	return runManual(s.t, filepath.Join(s.dir, machine), script, env...)
}

// runSection leaves out the blocks of the host.
func (s *guideSite) runSection(section string) (out string) {
	for machine, block := range guideBlocks(section) {
		if machine != "db1" {
			out += s.run(machine, block)
		}
	}
	return out
}

// rebuild loses all nodes, and rebuilds the site as the manual says.
func (s *guideSite) rebuild() {
	s.equipClient()
	s.run("gw1", "isergate volume wait db --level object")
	for _, name := range guideNodes {
		s.kill(name)
	}
	s.runSection(manualSection(s.t, disasterPage, rebuildSection))
	s.checkSite("dr")
}

// equipClient copies the first node's token and certificate authority to the directory "client".
func (s *guideSite) equipClient() {
	s.run("gw1", "mkdir ../client; scp /etc/isergate/{ca.pem,api.token} client:")
}

// checkSite checks a later node with the files of equipClient.
func (s *guideSite) checkSite(machine string) {
	need(s.t, "curl")
	first, ports := s.dir+"/client/", s.ports[machine]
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
