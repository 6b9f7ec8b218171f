package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestDoctorExaminesOneGateway(t *testing.T) {
	s, other := startShell(t), startShell(t)
	// Once the journal is allocated, in the background, only the reserve and the read cache count.
	const needed = "832 MiB needed"
	for end := time.Now().Add(time.Minute); !strings.Contains(s.ok("doctor"), needed) && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond)
	}
	if out := s.ok("doctor", s.bucket, needed); strings.Contains(out, "isergate-data") {
		t.Error(out)
	}
	file := filepath.Join(t.TempDir(), "other.yaml")
	if err := os.WriteFile(file, []byte("api: {socket: "+strings.TrimPrefix(other.api, "unix:")+"}"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.exits(exitUsage, "doctor --config "+file, "give only one of them")
	other.ok("doctor --config "+file, other.bucket)

	stopped := t.TempDir()
	s.exits(exitUsage, "doctor --exercise --duration 1s --data-dir "+stopped, "give only one of them")
	s.ok("doctor --data-dir "+stopped, "examining the gateway at "+s.api)

	var status api.Status
	if err := json.Unmarshal([]byte(s.ok("status --output json")), &status); err != nil {
		t.Fatal(err)
	}
	edited := fmt.Sprintf("{data_dir: %q, api: {socket: %q}, cache: {journal_dir: %q}}", status.DataDir, strings.TrimPrefix(s.api, "unix:"), t.TempDir())
	if err := os.WriteFile(file, []byte(edited), 0o600); err != nil {
		t.Fatal(err)
	}
	s.ok("doctor --config "+file, "cache.journal_dir: the change has no effect")
}

func TestHealthCommands(t *testing.T) {
	s := startShell(t)
	s.ok("volume create v --size 1MiB --ack object")
	s.ok("volume show v", "loss of all nodes")
	s.ok("problem list", "No problems.")
	s.ok("status --check -o json", `"verdict": "ok"`, `"problems": []`)
	s.ok("session refused", "INITIATOR")
	s.exits(exitFailed, "problem dismiss weak_policy", "there is no problem")
	s.exits(exitFailed, "webhook test", "set webhook.url")
	file := filepath.Join(t.TempDir(), "bundle.tar.gz")
	s.ok("support-bundle "+file, "Wrote")
	s.exits(exitFailed, "support-bundle "+file, "exists already")
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 || info.Size() == 0 {
		t.Errorf("%v, %v", info, err)
	}
}

func TestProblemsPrintNoControlCharacters(t *testing.T) {
	const text = "a\x1b[2J\nCRITICAL\tb"
	var out strings.Builder
	if printProblems(&out, []api.Problem{{Summary: text, Detail: text, Next: text}}, true); strings.ContainsAny(out.String(), "\x1b\t") || strings.Count(out.String(), "\n") != 4 {
		t.Errorf("%q", &out)
	}
}

func TestStatusOfAMember(t *testing.T) {
	for cluster, want := range map[string]string{"": "2 standby for other nodes", "cut off": "unknown without quorum"} {
		var out strings.Builder
		printStatus(&out, api.Status{Member: true, Cluster: cluster, VolumeStates: map[string]int{"standby": 2}}, api.Health{}, false)
		if text := out.String(); !strings.Contains(text, want) || strings.Contains(text, "are in the bucket") != (cluster == "") {
			t.Error(text)
		}
	}
}

func TestConfigCheckReadsTheWebhookToken(t *testing.T) {
	s, dir := startShell(t), t.TempDir()
	file := filepath.Join(dir, "isergate.yaml")
	if err := os.WriteFile(file, []byte("webhook: {url: 'http://127.0.0.1:1/', token_file: "+dir+"/missing}"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.exits(exitUsage, "config check "+file, "webhook.token_file", "no such file")
}
