package e2e

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/internal/sitetest"
)

// launchOnPipe runs the gateway with its output on a pipe that is full, and returns the other end.
func (g *gatewayProcess) launchOnPipe() *os.File {
	g.t.Helper()
	reader, writer, err := os.Pipe()
	if err != nil {
		g.t.Fatal(err)
	}
	defer writer.Close()
	g.t.Cleanup(func() { _ = reader.Close() })
	size, err := unix.FcntlInt(writer.Fd(), unix.F_GETPIPE_SZ, 0)
	if err == nil {
		_, err = writer.Write(make([]byte, size))
	}
	cmd := exec.Command(g.program, g.args...)
	if cmd.Stdout, cmd.Stderr = writer, writer; err == nil {
		g.cmd, err = sitetest.Launch(cmd)
	}
	if err != nil {
		g.t.Fatal(err)
	}
	g.run("status", "--wait", "60s")
	return reader
}

func TestBlockedLogStopsNothing(t *testing.T) {
	t.Parallel()
	g := newGateway(t, "--demo")
	g.launchOnPipe()
	g.run("volume", "create", "v", "--size", "1MiB")
	if code := g.stop(); code != 0 {
		t.Errorf("exit code %d with a blocked log", code)
	}

	reader := g.launchOnPipe()
	g.run("volume", "delete", "v")
	text := make(chan []byte)
	go func() {
		all, _ := io.ReadAll(reader)
		text <- all
	}()
	g.stop()
	log := string(<-text)
	for _, want := range []string{"gateway serves", "action=deleteVolume", "gateway stopped"} {
		if !strings.Contains(log, want) {
			t.Errorf("the log lacks %q: %s", want, strings.TrimLeft(log, "\x00"))
		}
	}
}

func TestFailingOutputsAreProblems(t *testing.T) {
	t.Parallel()
	g := newGateway(t, "--demo")
	if err := g.launchOnPipe().Close(); err != nil {
		t.Fatal(err)
	}
	files := []string{filepath.Join(g.data(), "audit.log"), filepath.Join(g.data(), "events")}
	for _, path := range files {
		must(t, "ln", "-sf", "/dev/full", path)
	}
	g.run("volume", "create", "v", "--size", "1MiB")
	wantProblems := func(log, audit, events bool) {
		t.Helper()
		var list string
		if !poll(time.Minute, func() bool {
			list = g.try("problem", "list", "--output", "json").stdout
			has := func(kind string) bool { return strings.Contains(list, `"node_impaired:`+kind+`_failing"`) }
			return has("log") == log && has("audit_log") == audit && has("event_file") == events
		}) {
			t.Fatal(list)
		}
	}
	wantProblems(true, true, true)
	if n, _ := strconv.Atoi(g.metric(`isergate_output_dropped_total{output="log"}`)); n == 0 {
		t.Error("no dropped line is counted")
	}
	must(t, "rm", files...)
	wantProblems(true, false, false)
	for i, want := range []string{"createVolume", "volume_created"} {
		if text, err := os.ReadFile(files[i]); !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %s: %s, %v", files[i], want, text, err)
		}
	}
	if code := g.stop(); code != 0 {
		t.Errorf("exit code %d with a closed log", code)
	}
}
