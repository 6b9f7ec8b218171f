package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/sitetest"
	"github.com/isergate/isergate/internal/testtier"
)

// gatewayProcess is one running gateway with a directory of its own.
type gatewayProcess struct {
	t       testing.TB
	dir     string // holds data and bucket
	program string // runs the gateway and its commands
	args    []string
	env     []string
	within  []string          // a command that runs it
	home    string            // URL of the bucket
	cmd     *sitetest.Process // nil while it is stopped
	portal  string
}

var freePort, freeAddress = sitetest.FreePort, sitetest.FreeAddress

// smallCache has the smallest journal, because zeroing it is a large part of a quick test's work.
var smallCache = func() string {
	if testtier.Any() {
		return roomyCache
	}
	return strings.Replace(roomyCache, "journal: 256MiB", "journal: 128MiB", 1)
}()

// roomyCache is for tests that write a lot, or write during an outage of the bucket.
const roomyCache = `
cache:
  journal: 256MiB
  segment: 32MiB
  arena: 64MiB
  map_memory: 32MiB
  read_cache: 64MiB
  read_cache_memory: 16MiB
  object_age: 200ms
  unmet_after: 2s
`

// newGateway prepares a gateway on a free port; its bucket lies beside its data.
func newGateway(t testing.TB, args ...string) *gatewayProcess {
	t.Helper()
	return newGatewayOn(t, "", smallCache, args...)
}

// newGatewayOn is newGateway with a bucket elsewhere and a configuration of its own.
func newGatewayOn(t testing.TB, home, settings string, args ...string) *gatewayProcess {
	t.Helper()
	dir, err := os.MkdirTemp("", "isergate-e2e-") // short: a socket's path is limited
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	file := filepath.Join(dir, "isergate.yaml")
	if err := os.WriteFile(file, []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	if home == "" {
		home = "file://" + dir + "/bucket"
	}
	g := &gatewayProcess{t: t, program: binary, dir: dir, home: home}
	g.args = append([]string{"serve", "--config", file, "--data-dir", g.data(), "--bucket", g.bucket(), "--portal", "127.0.0.1:0"}, args...)
	t.Cleanup(func() {
		if g.cmd != nil {
			g.kill()
		}
		text, _ := os.ReadFile(filepath.Join(dir, "log"))
		checkLog(t, string(text))
		if t.Failed() {
			t.Logf("log of the gateway:\n%s", digest(string(text)))
		}
	})
	return g
}

func (g *gatewayProcess) data() string   { return filepath.Join(g.dir, "data") }
func (g *gatewayProcess) bucket() string { return g.home }
func (g *gatewayProcess) api() string    { return "unix:" + filepath.Join(g.data(), "api.sock") }

// fixPortal has the gateway listen on a port that it keeps, as a cluster asks for.
func (g *gatewayProcess) fixPortal() {
	for i, a := range g.args {
		if a == "127.0.0.1:0" {
			g.args[i] = freeAddress(g.t)
		}
	}
}

// start runs the gateway and waits until it serves.
func (g *gatewayProcess) start() *gatewayProcess {
	g.t.Helper()
	g.launch()
	var s api.Status
	g.json(&s, "status", "--wait", "60s")
	if len(s.Portals) > 0 { // a witness has none
		g.portal = s.Portals[0].Listen
	}
	return g
}

// launch runs the gateway.
func (g *gatewayProcess) launch() {
	g.t.Helper()
	log, err := os.OpenFile(filepath.Join(g.dir, "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		g.t.Fatal(err)
	}
	defer log.Close()
	command := append(append(slices.Clone(g.within), g.program), g.args...)
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), g.env...), log, log
	if g.cmd, err = sitetest.Launch(cmd); err != nil {
		g.t.Fatal(err)
	}
}

// kill ends the gateway without warning.
func (g *gatewayProcess) kill() {
	_ = g.cmd.Kill()
	g.cmd = nil
}

// stop asks the gateway to stop, and returns its exit code.
func (g *gatewayProcess) stop() int {
	g.t.Helper()
	if err := g.cmd.Stop(); err != nil && !errors.As(err, new(*exec.ExitError)) {
		g.t.Fatal(err)
	}
	code := g.cmd.ProcessState.ExitCode()
	g.cmd = nil
	return code
}

// try runs a command against the gateway.
func (g *gatewayProcess) try(args ...string) result {
	g.t.Helper()
	env := append([]string{"GOGC=400"}, g.env...) // saves a sixth of a short command's time
	return execute(g.t, env, g.program, append(args, "--api", g.api())...)
}

// run is try for a command that has to succeed.
func (g *gatewayProcess) run(args ...string) string {
	g.t.Helper()
	r := g.try(args...)
	if r.code != exitOK {
		g.t.Fatalf("isergate %q: exit %d\n%s", args, r.code, r.stderr)
	}
	return r.stdout
}

// json runs a command and decodes what it prints.
func (g *gatewayProcess) json(into any, args ...string) {
	g.t.Helper()
	text := g.run(append(args, "--output", "json")...)
	if err := json.Unmarshal([]byte(text), into); err != nil {
		g.t.Fatalf("isergate %q: %v in %s", args, err, text)
	}
}

// fails runs a command that has to fail with a code, and one line that holds text. A slow command
// prints its progress first, and a valid one the size of its download.
func (g *gatewayProcess) fails(code int, text string, args ...string) {
	g.t.Helper()
	r := g.try(args...)
	stderr := r.stderr
	if code == exitFailed && strings.HasPrefix(stderr, "isergate: this downloads ") {
		_, stderr, _ = strings.Cut(stderr, "\n")
	}
	_, message, _ := strings.Cut("\n"+stderr, "\nisergate:")
	if r.code != code || !strings.Contains("isergate:"+message, text) || strings.Count(message, "\n") != 1 {
		g.t.Errorf("isergate %q: exit %d, want %d with one line that holds %q:\n%s", args, r.code, code, text, r.stderr)
	}
}

// callAPI sends one request to the gateway's API socket.
func (g *gatewayProcess) callAPI(method, path, body string) (status int, reply string) {
	g.t.Helper()
	req, err := http.NewRequest(method, "http://node"+path, strings.NewReader(body))
	if err != nil {
		g.t.Fatal(err)
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", strings.TrimPrefix(g.api(), "unix:"))
	}}}
	resp, err := client.Do(req)
	if err != nil {
		g.t.Fatal(err)
	}
	defer resp.Body.Close()
	var text strings.Builder
	text.Grow(int(max(0, resp.ContentLength))) // a reply can be a whole image
	if _, err := io.Copy(&text, resp.Body); err != nil {
		g.t.Fatal(err)
	}
	return resp.StatusCode, text.String()
}

// get decodes the reply of an API call that has to succeed.
func (g *gatewayProcess) get(into any, path string) {
	g.t.Helper()
	if status, text := g.callAPI("GET", path, ""); status != 200 || json.Unmarshal([]byte(text), into) != nil {
		g.t.Fatalf("GET %s: %d %s", path, status, text)
	}
}

// show describes a volume. Tests call it in loops, so it asks the API and starts no program.
func (g *gatewayProcess) show(volume string) (v api.Volume) {
	g.t.Helper()
	g.get(&v, "/v1/volumes/"+volume)
	return v
}

// url is the URL of a LUN as libiscsi and QEMU take it.
func (g *gatewayProcess) url(target string, lun int) string {
	return fmt.Sprintf("iscsi://%s/%s/%d", g.portal, target, lun)
}

// imageOptions is the same LUN as QEMU's --image-opts take it.
func (g *gatewayProcess) imageOptions(target string, lun int, more string) string {
	options := fmt.Sprintf("driver=iscsi,transport=tcp,portal=%s,target=%s,lun=%d%s", g.portal, target, lun, more)
	return "driver=raw,file." + strings.ReplaceAll(options, ",", ",file.")
}
