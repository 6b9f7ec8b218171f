package main

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/sitetest"
	"github.com/isergate/isergate/iser/initiator"
)

const shellTarget = "iqn.2026-11.com.example:t"

// shell runs command lines in this process against one gateway.
type shell struct {
	t      *testing.T
	api    string
	bucket string // a directory
}

// offlineShell has no gateway.
func offlineShell(t *testing.T) shell {
	return shell{t: t, api: "unix:" + filepath.Join(t.TempDir(), "none")}
}

func startShell(t *testing.T) shell {
	t.Helper()
	c := sitetest.Config(t)
	c.Open = true
	if _, err := sitetest.Start(t, gateway.Start, gateway.Options{Config: c, Logger: slog.New(slog.DiscardHandler)}); err != nil {
		t.Fatal(err)
	}
	return shell{t, "unix:" + c.API.Socket, strings.TrimPrefix(c.Bucket.URL, "file://")}
}

// exits runs a command line, which must exit with code and print each of words.
func (s shell) exits(code int, line string, words ...string) (stdout, stderr string) {
	s.t.Helper()
	var out, errs strings.Builder
	if got := run(append([]string{"--api", s.api}, strings.Fields(line)...), &out, &errs); got != code {
		s.t.Fatalf("%s: exit %d, want %d\n%s%s", line, got, code, &out, &errs)
	}
	for _, word := range words {
		if !strings.Contains(out.String()+errs.String(), word) {
			s.t.Errorf("%s: missing %q in\n%s%s", line, word, &out, &errs)
		}
	}
	return out.String(), errs.String()
}

func (s shell) ok(line string, words ...string) string {
	s.t.Helper()
	out, _ := s.exits(exitOK, line, words...)
	return out
}

func decoded[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%v in %s", err, text)
	}
	return v
}

// failsWith runs a command line with -o json, and checks the error on its last line.
func (s shell) failsWith(code int, reason api.Reason, line string) api.Error {
	s.t.Helper()
	_, stderr := s.exits(code, line+" -o json")
	lines := strings.Split(strings.TrimSpace(stderr), "\n")
	e := decoded[struct{ Error api.Error }](s.t, lines[len(lines)-1]).Error
	if e.Reason != reason || e.Text == "" {
		s.t.Errorf("%s: got %s, want reason %s", line, stderr, reason)
	}
	return e
}

// login opens a session to LUN 0 of shellTarget.
func (s shell) login() *initiator.Session {
	s.t.Helper()
	portal := decoded[api.Status](s.t, s.ok("status -o json")).Portals[0].Listen
	session, err := initiator.Dial(s.t.Context(), initiator.Options{Portal: portal, TargetName: shellTarget, InitiatorName: "iqn.2026-11.com.example:host"})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = session.Close() })
	return session
}

func TestCommonHabits(t *testing.T) {
	t.Parallel()
	s := startShell(t)
	for _, name := range []string{"a", "b", "0"} {
		if out := s.ok("volume create --size 1MiB --target "+shellTarget+" "+name, "standard durability"); strings.Count(out, "\n") != 1 {
			t.Errorf("more than one line:\n%s", out)
		}
	}
	s.ok("volume label a tier=gold db=")
	s.ok("volume label b tier=silver")
	for flags, want := range map[string]string{"": "0ab", "--label tier": "ab", "-l tier=gold": "a", "-l tier -l db=": "a", "-l tier=": ""} {
		var got string
		for _, v := range decoded[[]api.Volume](t, s.ok("volume ls -o json "+flags)) {
			got += v.Name
		}
		if got != want {
			t.Errorf("volume ls %s: got %q, want %q", flags, got, want)
		}
	}

	s.ok("snapshot create a 1h --wait=1min", "at level object")
	s.ok("snapshot create b --wait 1h", "b@1h")
	s.ok("lun map " + shellTarget + " a@1h")
	s.ok("target show "+strings.ToUpper(shellTarget), "LUN 3", "a@1h (read-only)", "open to every initiator")
	s.ok("lun unmap "+shellTarget+" a@1h", "LUN 3 ")
	s.ok("lun unmap "+shellTarget+" b", "LUN 1 ")
	s.ok("lun rm "+shellTarget+" 0", "LUN 0 ") // not the volume named 0
	s.failsWith(exitFailed, api.ReasonLUNNotFound, "lun unmap "+shellTarget+" b")
	if luns := decoded[[]map[string]any](t, s.ok("lun list -ojson")); len(luns) != 1 || luns[0]["volume"] != "0" || luns[0]["target"] != shellTarget {
		t.Errorf("lun list: %v", luns)
	}
	s.failsWith(exitFailed, api.ReasonTargetNotFound, "lun ls iqn.2026-11.com.example:other")
	s.ok("snapshot rollback a@1h", "rolled back")
	for _, line := range []string{"status --wait", "status --wait 5s", "status --wait=5s", "drain --wait=1min", "volume gc a --wait=1min", "volume gc a --wait=true", "volume prefetch a --wait"} {
		s.ok(line)
	}

	s.exits(exitFailed, "volume rm a missing 0 b", "Volume a deleted", "Volume b deleted", `no volume "missing"`, "volume 0 is mapped")
	s.ok("lun unmap " + shellTarget + " 2")
	if !decoded[struct{ Done bool }](t, s.ok("volume delete 0 --purge --output json")).Done {
		t.Error("the deletion is not reported as done")
	}
	if e := s.failsWith(exitFailed, api.ReasonVolumeNotFound, "volume show a"); e.Code != api.CodeNotFound || e.Hint == "" {
		t.Errorf("%+v", e)
	}
}

func TestProtectedVolumeIsKept(t *testing.T) {
	t.Parallel()
	s := startShell(t)
	id := decoded[api.Volume](t, s.ok("volume create v --size 1MiB -o json --target "+shellTarget)).UUID
	s.ok("snapshot create v s --wait")
	s.ok("volume set v --protect", "Protection of volume v is on")
	s.ok("volume set v --ack object", "object store")
	session := s.login()
	s.failsWith(exitFailed, api.ReasonVolumeProtected, "lun unmap "+shellTarget+" v")
	_ = session.Close()
	for len(decoded[[]api.Session](t, s.ok("session ls -o json"))) > 0 {
		time.Sleep(10 * time.Millisecond)
	}
	s.ok("lun unmap " + shellTarget + " v")
	if err := os.Symlink(s.bucket, s.bucket+"-alias"); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{
		"volume delete v", "volume delete v --purge --lost", "volume delete v --purge-after 1d", "volume rollback v@s", "snapshot rollback v s",
		"bucket purge --force " + id, "bucket purge --force file://" + s.bucket + "-alias " + id,
	} {
		s.failsWith(exitFailed, api.ReasonVolumeProtected, line)
	}
	s.ok("volume verify v")
	s.ok("volume set v --protect=false", "is off")
	s.ok("volume delete v --purge")
}

func TestCollectionOfDamagedVolumeFails(t *testing.T) {
	t.Parallel()
	s, image := startShell(t), filepath.Join(t.TempDir(), "image")
	if err := os.WriteFile(image, []byte(strings.Repeat("data", 1<<18)), 0o600); err != nil {
		t.Fatal(err)
	}
	s.ok("volume import --format raw --compression off " + image + " v")
	if err := filepath.Walk(s.bucket, func(path string, info os.FileInfo, err error) error {
		if err == nil && info.Size() > 100<<10 {
			return os.Remove(path)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	s.exits(exitFailed, "volume verify v", "bucket damaged")
	s.exits(exitFailed, "volume gc v", "bucket damaged")
	s.exits(exitFailed, "volume gc v --wait", "cannot collect")
	s.ok("volume gc v --dry-run")
}

func TestWaitEndsAtItsLimit(t *testing.T) {
	t.Parallel()
	s := startShell(t)
	s.ok("volume create v --size 1MiB")
	if err := os.Rename(s.bucket, s.bucket+".away"); err != nil {
		t.Fatal(err)
	}
	if e := s.failsWith(exitFailed, api.Reason(api.CodeTimeout), "snapshot create v s --wait=1s"); !strings.Contains(e.Text, "timed out after 1s") {
		t.Error(e.Text)
	}
	s.exits(exitFailed, "drain --wait=50ms", "timed out after 50ms")
}

func TestImportNamesTheMistake(t *testing.T) {
	t.Parallel()
	s, file := startShell(t), filepath.Join(t.TempDir(), "export.json")
	if err := os.WriteFile(file, []byte("\ufeff{\r\n  \"isergate_export\": \"1\"\r\n}"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.exits(exitUsage, "config import "+file, "line 2: isergate_export: expected a whole number")

	// The gateway applies the limits to other clients too.
	node, err := api.NewClient(s.api, api.ClientOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	_, err = node.ImportConfig(t.Context(), api.ImportConfig{Export: api.Export{Version: 1, Volumes: make([]api.ExportedVolume, 16385)}})
	if api.CodeOf(err) != api.CodeInvalid || !strings.Contains(err.Error(), "export.volumes: more than 16384") {
		t.Error(err)
	}
}
