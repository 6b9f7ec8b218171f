package volumecmd

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

func TestRelocationIsNoChange(t *testing.T) {
	v := api.Volume{Relocations: 2}
	v.Watermarks.Acked.LSN = 7
	if got := changeCount(v); got != 5 {
		t.Errorf("%d changes, want 5", got)
	}
}

func TestIncrementalExportMistakes(t *testing.T) {
	t.Parallel()
	s, dir := clitest.StartShell(t), t.TempDir()
	if err := os.WriteFile(dir+"/disk", bytes.Repeat([]byte("disk"), 1<<18), 0o600); err != nil {
		t.Fatal(err)
	}
	in := func(line string) string { return strings.ReplaceAll(line, "./", dir+"/") }
	for _, line := range []string{
		"volume import ./disk db --format raw", "snapshot create db mon", "snapshot create db tue", "snapshot create db wed",
		"volume clone db@mon clone", "snapshot create clone mon", "snapshot create clone tue",
		"volume export db@mon ./mon --format qcow2", "volume export db ./live --format qcow2", "volume export db@tue ./tue --since db@mon",
	} {
		s.OK(in(line))
	}
	refused := func(code int, line, text string) {
		t.Helper()
		s.Exits(code, in("volume export "+line), text)
		if left, _ := filepath.Glob(dir + "/new*"); len(left) > 0 {
			t.Fatalf("%s left %v", line, left)
		}
	}
	for line, text := range map[string]string{
		"db ./new --since tue":                      "needs a snapshot",
		"db@wed - --since tue":                      "standard output",
		"db@wed ./new --since=":                     "is empty",
		"db@wed ./new --since tue --format raw":     "is a qcow2 image",
		"db@wed ./new --format vmdk":                "unknown format",
		"db@wed ./new --backing ./tue":              "needs --since",
		"db@tue ./new --since tue":                  "since itself",
		"db@mon ./new --since tue":                  "is newer",
		"clone@tue ./new --since db@mon":            "even a clone",
		"clone@tue ./new --since mon":               "found no export of clone@mon",
		"db@wed ./new --since tue --backing ./mon":  `export of "db@mon"`,
		"db@wed ./new --since tue --backing ./live": "live volume",
		"db@wed ./new --since ./tue":                "takes a snapshot",
		"db@wed ./mon --since tue --force":          "would replace",
	} {
		refused(clitest.ExitUsage, line, text)
	}
	refused(clitest.ExitFailed, "db@wed ./tue --since mon", "--force")
	for _, line := range []string{"db@wed ./mon --format qcow2", "db@mon ./mon", "db ./mon --format qcow2"} {
		refused(clitest.ExitFailed, line+" --force", "is the backing file of")
	}
	s.OK(in("volume export db@mon ./mon --format qcow2 --force")) // it repairs a damaged file
	s.OK(in("volume export db@wed ./wed.raw --since tue"), "is qcow2 although")
	refused(clitest.ExitFailed, "db@wed ./tue --since mon --force", "is the backing file of")
	s.OK(in("volume export db@wed ./unchecked --since tue --backing ./disk"), "does not record its snapshot")

	current := s.API
	s.API = withoutSince(t, current)
	s.Exits(clitest.ExitFailed, in("volume export db@wed ./new --since tue"), "does not support incremental exports")
	s.API = current

	s.OK("snapshot delete db@tue")
	refused(clitest.ExitFailed, "db@wed ./new --since tue", "start a new chain")
	s.OK("snapshot create db tue")
	s.OK("snapshot create db thu")
	refused(clitest.ExitUsage, "db@thu ./new --since tue", "found no export of db@tue")
	refused(clitest.ExitUsage, "db@thu ./new --since tue --backing ./tue", "not of the snapshot with UUID")

	s.OK(in("volume export db@tue ./tue.raw"))
	s.OK(in("volume export db@thu ./thu --since tue --backing ./tue.raw"))
	s.OK(in("volume import ./thu restored --follow-backing"))
	if s.OK("volume export restored -") != strings.Repeat("disk", 1<<18) {
		t.Error("a chain on a raw export restores another disk")
	}
}

// withoutSince returns the address of a proxy that refuses the parameter since, as older gateways do.
func withoutSince(t *testing.T, gateway string) string {
	proxy := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", "localhost" },
		Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
			return net.Dial("unix", gateway[len("unix:"):])
		}},
	}
	listener, err := net.Listen("unix", gateway[len("unix:"):]+"2")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !r.URL.Query().Has("since") {
			proxy.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprint(w, `{"error":{"code":"invalid","message":"unknown query parameter"}}`)
	})}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return gateway + "2"
}

func TestModifiedBackupIsNotRestored(t *testing.T) {
	t.Parallel()
	s, dir := clitest.StartShell(t), t.TempDir()
	in := func(line string) string { return strings.ReplaceAll(line, "./", dir+"/") }
	write := func(name string, content []byte) {
		if err := os.WriteFile(in(name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("./disk", bytes.Repeat([]byte("disk"), 1<<19))
	for _, line := range []string{
		"volume import ./disk db --format raw", "snapshot create db mon", "snapshot create db tue", "snapshot create db wed",
		"volume export db@mon ./mon --format qcow2", "volume export db@tue ./tue --since mon",
	} {
		s.OK(in(line))
	}
	intact, _ := os.ReadFile(in("./mon"))
	write("./mon", bytes.Replace(intact, []byte("diskdisk"), []byte("modified"), 1))
	for _, line := range []string{"import ./tue once --follow-backing", "import ./tue passes --follow-backing --update", "export db@wed ./wed --since tue"} {
		s.Exits(clitest.ExitUsage, in("volume "+line), "does not match the checksum")
	}
	s.Exits(clitest.ExitFailed, "volume export once -", "once")
	s.Exits(clitest.ExitFailed, "volume export passes -", "import")
	s.OK(in("volume import ./tue salvaged --follow-backing --allow-modified"), "warning: the disk does not match")

	write("./mon", intact)
	s.OK(in("volume export db@wed ./wed --since tue"), "reading the earlier files")
	s.OK(in("volume import ./tue passes --follow-backing --update"), "matches the checksum")
	if s.OK("volume export passes -") != strings.Repeat("disk", 1<<19) {
		t.Error("the resumed import has kept modified data")
	}
}
