package e2e

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// The target and volume that dev-cluster creates.
const (
	devTarget = "iqn.2026-11.io.isergate:dev"
	devVolume = "dev"
)

// TestDevCluster: dev-cluster makes a cluster, goes on with what it has, and says which node does not belong to it.
func TestDevCluster(t *testing.T) {
	t.Parallel()
	a, b := t.TempDir(), t.TempDir()
	port := fmt.Sprint(freePort(t, 1, 100, 101))
	// run starts the nodes, lets a person do something once they serve, and returns what was printed, with the exit code.
	run := func(dir string, nodes int, serving func()) (string, int) {
		t.Helper()
		out, err := os.Create(filepath.Join(dir, "out"))
		if err != nil {
			t.Fatal(err)
		}
		defer out.Close()
		cmd := exec.CommandContext(t.Context(), binary, "dev-cluster", "--nodes", fmt.Sprint(nodes), "--dir", dir, "--port", port)
		cmd.Stdout, cmd.Stderr = out, out
		cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		ended := make(chan struct{})
		go func() { defer close(ended); _ = cmd.Wait() }()
		for deadline := time.After(3 * time.Minute); ; {
			text, err := os.ReadFile(out.Name())
			if err != nil {
				t.Fatal(err)
			}
			if bytes.Contains(text, []byte("Ctrl-C")) && serving != nil {
				serving()
				serving = nil
				_ = cmd.Process.Signal(syscall.SIGINT)
			}
			select {
			case <-ended:
				text, _ := os.ReadFile(out.Name())
				return string(text), cmd.ProcessState.ExitCode()
			case <-deadline:
				_ = cmd.Process.Signal(syscall.SIGINT)
				<-ended
				t.Fatalf("it takes too long:\n%s", text)
			case <-time.After(50 * time.Millisecond):
			}
		}
	}
	for range 2 { // the second run finds what the first one made
		text, code := run(a, 2, func() {
			r := execute(t, nil, binary, "--api", "unix:"+filepath.Join(a, "node2", "api.sock"), "volume", "show", devVolume)
			if r.code != exitOK || !strings.Contains(r.stdout, devTarget) {
				t.Errorf("exit %d\n%s%s", r.code, r.stdout, r.stderr)
			}
		})
		if code != exitOK {
			t.Fatalf("exit %d:\n%s", code, text)
		}
		var portal, cluster int
		_, ports, _ := strings.Cut(text, "portal ")
		if _, err := fmt.Sscanf(ports, "127.0.0.1:%d cluster 127.0.0.1:%d", &portal, &cluster); err != nil || cluster != portal+100 {
			t.Errorf("the ports are not shown: %v\n%s", err, text)
		}
	}
	var mib int
	if _, err := fmt.Sscan(must(t, "du", "-sm", a), &mib); err != nil || mib > 640 {
		t.Errorf("two nodes take %d MiB: %v", mib, err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	taken := fmt.Sprint(l.Addr().(*net.TCPAddr).Port)
	if r := execute(t, nil, binary, "dev-cluster", "--nodes", "1", "--dir", t.TempDir(), "--port", taken); r.code != exitFailed || !strings.Contains(r.stderr, "address already in use") {
		t.Errorf("the port is taken: exit %d\n%s", r.code, r.stderr)
	}
	mentions(t, execute(t, nil, binary, "dev-cluster", "--nodes", "2", "--dir", a, "--port", taken).stderr, "uses --port "+port)
	if text, code := run(b, 1, func() {}); code != exitOK {
		t.Fatalf("exit %d:\n%s", code, text)
	}
	other := filepath.Join(a, "node2")
	if err := os.RemoveAll(other); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(filepath.Join(b, "node1"), other); err != nil {
		t.Fatal(err)
	}
	if text, code := run(a, 2, func() { t.Error("it serves") }); code != exitFailed || !strings.Contains(text, "node 2 is not a member of this cluster") {
		t.Errorf("exit %d:\n%s", code, text)
	}
}
