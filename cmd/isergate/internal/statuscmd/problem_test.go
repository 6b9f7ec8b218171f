package statuscmd

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

func TestDoctorExaminesOneGateway(t *testing.T) {
	s, other := clitest.StartShell(t), clitest.StartShell(t)
	// Once the journal is allocated, in the background, only the reserve and the read cache count.
	const needed = "832 MiB needed"
	for end := time.Now().Add(time.Minute); !strings.Contains(s.OK("doctor"), needed) && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond)
	}
	if out := s.OK("doctor", s.Bucket, needed); strings.Contains(out, "isergate-data") {
		t.Error(out)
	}
	file := filepath.Join(t.TempDir(), "other.yaml")
	if err := os.WriteFile(file, []byte("api: {socket: "+strings.TrimPrefix(other.API, "unix:")+"}"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Exits(clitest.ExitUsage, "doctor --config "+file, "give only one of them")
	other.OK("doctor --config "+file, other.Bucket)

	stopped := t.TempDir()
	s.Exits(clitest.ExitUsage, "doctor --exercise --duration 1s --data-dir "+stopped, "give only one of them")
	s.OK("doctor --data-dir "+stopped, "examining the gateway at "+s.API)

	var status api.Status
	if err := json.Unmarshal([]byte(s.OK("status --output json")), &status); err != nil {
		t.Fatal(err)
	}
	edited := fmt.Sprintf("{data_dir: %q, api: {socket: %q}, cache: {journal_dir: %q}}", status.DataDir, strings.TrimPrefix(s.API, "unix:"), t.TempDir())
	if err := os.WriteFile(file, []byte(edited), 0o600); err != nil {
		t.Fatal(err)
	}
	s.OK("doctor --config "+file, "cache.journal_dir: the change has no effect")
}

func TestHealthCommands(t *testing.T) {
	s := clitest.StartShell(t)
	s.OK("volume create v --size 1MiB --ack object")
	s.OK("volume show v", "loss of all nodes")
	s.OK("problem list", "No problems.")
	s.OK("status --check -o json", `"verdict": "ok"`, `"problems": []`)
	s.OK("session refused", "INITIATOR")
	s.Exits(clitest.ExitFailed, "problem dismiss weak_policy", "there is no problem")
	s.Exits(clitest.ExitFailed, "webhook test", "set webhook.url")
	file := filepath.Join(t.TempDir(), "bundle.tar.gz")
	s.OK("support-bundle "+file, "Wrote")
	s.Exits(clitest.ExitFailed, "support-bundle "+file, "exists already")
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 || info.Size() == 0 {
		t.Errorf("%v, %v", info, err)
	}
}

func TestConfigCheckReadsTheWebhookToken(t *testing.T) {
	s, dir := clitest.StartShell(t), t.TempDir()
	file := filepath.Join(dir, "isergate.yaml")
	if err := os.WriteFile(file, []byte("webhook: {url: 'http://127.0.0.1:1/', token_file: "+dir+"/missing}"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Exits(clitest.ExitUsage, "config check "+file, "webhook.token_file", "no such file")
}
