package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"
)

// fenced returns the blocks of a language in a Markdown text.
func fenced(text, language string) (blocks []string) {
	for {
		_, rest, found := strings.Cut(text, "\n```"+language+"\n")
		if !found {
			return blocks
		}
		block, after, found := strings.Cut(rest, "\n```\n")
		if !found {
			return blocks
		}
		blocks, text = append(blocks, block+"\n"), after
	}
}

// runManual runs commands of the manual in a directory, and returns their output. Gateways that they
// leave in the background end with the script.
func runManual(t *testing.T, dir, script string, env ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-xc", "trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT\n"+script)
	cmd.Dir = dir
	cmd.Env = append(append(os.Environ(), env...), "PATH="+filepath.Dir(binary)+":"+os.Getenv("PATH"))
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 30 * time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		logs, _ := filepath.Glob(filepath.Join(dir, "*.log"))
		for _, log := range logs {
			t.Logf("%s:\n%s", log, digest(fileText(t, log)))
		}
		t.Fatalf("%v\n%s", err, out)
	}
	return string(out)
}

// The tutorial's commands run as written, apart from the build step and the port, and print what it shows.
func TestTutorial(t *testing.T) {
	t.Parallel()
	need(t, "bash", "qemu-img", "qemu-io")
	text, err := os.ReadFile(repoRoot + "/docs/start/getting-started.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := fenced(string(text), "sh")
	if len(blocks) < 6 || !strings.Contains(blocks[0], "go build") {
		t.Fatalf("the tutorial has %d blocks and begins with %q", len(blocks), blocks[0])
	}
	portal := freeAddress(t)
	script := strings.ReplaceAll(strings.Join(blocks[1:], "\n"), "127.0.0.1:3260", portal)

	dir, err := os.MkdirTemp("", "isergate-tutorial-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	out := runManual(t, dir, script)
	shown := strings.Join(fenced(string(text), "text"), "")
	for line := range strings.Lines(strings.ReplaceAll(shown, "127.0.0.1:3260", portal)) {
		if want := withoutVariation(line); !strings.Contains(withoutVariation(out), want) {
			t.Errorf("missing %q in\n%s", want, out)
		}
	}
	mentions(t, out, "Images are identical.", "All acknowledged writes are in the bucket")
}

// withoutVariation removes the UUIDs and the alignment from a command's output.
func withoutVariation(output string) string {
	return strings.Join(strings.Fields(regexp.MustCompile(`\([0-9a-f-]{36}\)`).ReplaceAllString(output, "")), " ")
}
