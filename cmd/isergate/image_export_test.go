package main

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
)

func TestIncrementalExportMistakes(t *testing.T) {
	t.Parallel()
	s, dir := startShell(t), t.TempDir()
	if err := os.WriteFile(dir+"/disk", bytes.Repeat([]byte("disk"), 1<<18), 0o600); err != nil {
		t.Fatal(err)
	}
	in := func(line string) string { return strings.ReplaceAll(line, "./", dir+"/") }
	for _, line := range []string{
		"volume import ./disk db --format raw", "snapshot create db mon", "snapshot create db tue", "snapshot create db wed",
		"volume clone db@mon clone", "snapshot create clone mon", "snapshot create clone tue",
		"volume export db@mon ./mon --format qcow2", "volume export db ./live --format qcow2", "volume export db@tue ./tue --since db@mon",
	} {
		s.ok(in(line))
	}
	refused := func(code int, line, text string) {
		t.Helper()
		s.exits(code, in("volume export "+line), text)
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
		refused(exitUsage, line, text)
	}
	refused(exitFailed, "db@wed ./tue --since mon", "--force")
	for _, line := range []string{"db@wed ./mon --format qcow2", "db@mon ./mon", "db ./mon --format qcow2"} {
		refused(exitFailed, line+" --force", "is the backing file of")
	}
	s.ok(in("volume export db@mon ./mon --format qcow2 --force")) // it repairs a damaged file
	s.ok(in("volume export db@wed ./wed.raw --since tue"), "is qcow2 although")
	refused(exitFailed, "db@wed ./tue --since mon --force", "is the backing file of")
	s.ok(in("volume export db@wed ./unchecked --since tue --backing ./disk"), "does not record its snapshot")

	current := s.api
	s.api = withoutSince(t, current)
	s.exits(exitFailed, in("volume export db@wed ./new --since tue"), "does not support incremental exports")
	s.api = current

	s.ok("snapshot delete db@tue")
	refused(exitFailed, "db@wed ./new --since tue", "start a new chain")
	s.ok("snapshot create db tue")
	s.ok("snapshot create db thu")
	refused(exitUsage, "db@thu ./new --since tue", "found no export of db@tue")
	refused(exitUsage, "db@thu ./new --since tue --backing ./tue", "not of the snapshot with UUID")

	s.ok(in("volume export db@tue ./tue.raw"))
	s.ok(in("volume export db@thu ./thu --since tue --backing ./tue.raw"))
	s.ok(in("volume import ./thu restored --follow-backing"))
	if s.ok("volume export restored -") != strings.Repeat("disk", 1<<18) {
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
	s, dir := startShell(t), t.TempDir()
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
		s.ok(in(line))
	}
	intact, _ := os.ReadFile(in("./mon"))
	write("./mon", bytes.Replace(intact, []byte("diskdisk"), []byte("modified"), 1))
	for _, line := range []string{"import ./tue once --follow-backing", "import ./tue passes --follow-backing --update", "export db@wed ./wed --since tue"} {
		s.exits(exitUsage, in("volume "+line), "does not match the checksum")
	}
	s.exits(exitFailed, "volume export once -", "once")
	s.exits(exitFailed, "volume export passes -", "import")
	s.ok(in("volume import ./tue salvaged --follow-backing --allow-modified"), "warning: the disk does not match")

	write("./mon", intact)
	s.ok(in("volume export db@wed ./wed --since tue"), "reading the earlier files")
	s.ok(in("volume import ./tue passes --follow-backing --update"), "matches the checksum")
	if s.ok("volume export passes -") != strings.Repeat("disk", 1<<19) {
		t.Error("the resumed import has kept modified data")
	}
}
