package e2e

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
	"github.com/isergate/isergate/objectstore/s3test"
)

// readOnlyStore is a store as a key without write access sees it. It counts the writes that it refuses.
type readOnlyStore struct {
	*httptest.Server
	writes, missing atomic.Int64
	denied          atomic.Pointer[string] // a part of the URLs that may not even be read

	mu     sync.Mutex
	onData func() // runs before the next read of payload, while the others wait
}

func newReadOnlyStore(t *testing.T, endpoint string) *readOnlyStore {
	s, proxy := new(readOnlyStore), httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.TrimPrefix(endpoint, "http://")})
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			s.writes.Add(1)
			http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
			return
		}
		if part := s.denied.Load(); part != nil && strings.Contains(r.RequestURI, *part) {
			http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
			return
		}
		if readsPayload(r) {
			s.mu.Lock()
			if f := s.onData; f != nil {
				s.onData = nil
				f()
			}
			s.mu.Unlock()
		}
		proxy.ServeHTTP(w, r)
	}))
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.StatusCode == http.StatusNotFound && readsPayload(r.Request) {
			s.missing.Add(1)
		}
		return nil
	}
	t.Cleanup(s.Close)
	return s
}

func readsPayload(r *http.Request) bool {
	var from, to int
	_, err := fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-%d", &from, &to)
	return err == nil && from > 0 && to-from > 60<<10 && strings.Contains(r.URL.Path, "/log/")
}

// pause makes the next read of payload wait. It returns when that has come, with what lets it go on.
func (s *readOnlyStore) pause(t *testing.T, start func()) (resume func()) {
	reached, resumed := make(chan struct{}), make(chan struct{})
	s.mu.Lock()
	s.onData = func() { close(reached); <-resumed }
	s.mu.Unlock()
	resume = sync.OnceFunc(func() { close(resumed) })
	t.Cleanup(resume)
	start()
	select {
	case <-reached:
	case <-time.After(5 * time.Minute):
		t.Fatal("no data was read")
	}
	return resume
}

func TestExportFromABucket(t *testing.T) {
	t.Parallel()
	server := s3test.New(t, s3test.Versitygw)
	if err := server.CreateLockedBucket(t.Context(), "locked", 1); err != nil {
		t.Fatal(err)
	}
	key, _ := newMasterKey(t)
	g := newGatewayOn(t, server.URL("locked", "site"), smallCache).useKeys(key)
	g.env = server.Env()
	mirror, dir, store := "file://"+g.dir+"/mirror", t.TempDir(), newReadOnlyStore(t, server.Endpoint)
	from := []string{"--from", "s3://locked/site?region=us-east-1&endpoint=" + store.URL, "--key-file", g.dir + "/keys"}
	f := family{}.build(g.start(), `
		mirror add offsite `+mirror+`
		volume create parent --size 1MiB --encrypt
		write parent 1 0 512
		snapshot create parent s --wait
		volume clone parent@s db
		volume delete parent --purge
		write db 2 256 512
		volume wait db --level object`)
	g.run("volume", "create", "noise", "--size", "1MiB")
	read := func(args ...string) result {
		return execute(t, g.env, binary, slices.Concat(args[:2], from, args[2:])...)
	}
	exports := func(want []byte, args ...string) (r result) {
		t.Helper()
		r = read(append([]string{"volume", "export", args[0], dir + "/out", "--force"}, args[1:]...)...)
		if r.code != exitOK || fileText(t, dir+"/out") != string(want) {
			t.Fatalf("export %q differs: %+v", args, r)
		}
		return r
	}
	refuses := func(text string, args ...string) {
		t.Helper()
		before, _ := filepath.Glob(dir + "/*")
		r := read(append([]string{"volume", "export"}, args...)...)
		if after, _ := filepath.Glob(dir + "/*"); r.code == exitOK || r.stdout != "" || !strings.Contains(r.stderr, text) || len(after) > len(before) {
			t.Errorf("export %q: %+v, files %q, want %q", args, r, after, text)
		}
	}
	var output bytes.Buffer
	var running *exec.Cmd
	startExport := func() {
		running = exec.CommandContext(t.Context(), binary, append([]string{"volume", "export", "db", dir + "/live", "-o", "json"}, from...)...)
		running.Env, running.Stdout = append(os.Environ(), g.env...), &output
		if err := running.Start(); err != nil {
			t.Fatal(err)
		}
	}

	// A killed export leaves no file of that name.
	resume := store.pause(t, startExport)
	_, _ = running.Process.Kill(), running.Wait()
	if resume(); fileExists(dir + "/live") {
		t.Error("a killed export has left its file")
	}

	// The site overwrites and collects what the export is about to read.
	resume = store.pause(t, startExport)
	began := time.Now()
	f = f.build(g, "write db 3 256 512\nwrite db 0 0 64\nvolume gc db --wait --grace 0")
	resume()
	var got struct {
		AsOf time.Time `json:"as_of"`
	}
	if err := running.Wait(); err != nil || json.Unmarshal(output.Bytes(), &got) != nil || got.AsOf.Before(began) || store.missing.Load() == 0 {
		t.Fatalf("%v, %s, %d objects vanished", err, &output, store.missing.Load())
	}
	if fileText(t, dir+"/live") != string(f.image("db")) {
		t.Error("the overtaken export differs")
	}

	f = f.build(g, "volume set db --history 1h\nsnapshot create db monday\nwrite db 4 8 16\nvolume wait db --level object")
	at, then := time.Now(), f.image("db")
	f = f.build(g, "write db 5 12 64\nwrite db 0 300 8\nsnapshot create db tuesday --wait\nmirror wait offsite")
	past := "--at=" + at.Format(time.RFC3339Nano)
	wantWords(t, exports(then, "db", past).stdout, "as of")
	exports(f.image("db@monday"), "db@monday")
	exports(f.image("db"), "db", "--from", mirror)
	exports(then, "db", "--from", mirror, past)
	if r := read("volume", "export", "db", "-"); r.stdout != string(f.image("db")) || !strings.Contains(r.stderr, "as of") {
		t.Errorf("standard output differs: %s", r.stderr)
	}
	read("volume", "export", "db@monday", dir+"/monday.qcow2", "--format", "qcow2")
	read("volume", "export", "db@tuesday", dir+"/tuesday.qcow2", "--since", "monday")
	wantWords(t, g.try("volume", "import", dir+"/tuesday.qcow2", "back", "--follow-backing").stderr, "matches the checksum")
	g.wantImages("after an import", family{"back": f["db@tuesday"]})

	wantWords(t, read("volume", "list").stdout, "db", "noise", "HISTORY FROM")
	wantWords(t, read("snapshot", "list", "db").stdout, "db@monday", "db@tuesday")
	wantWords(t, execute(t, g.env, binary, "volume", "history", "db", from[0], from[1]).stdout, "reaches back to", "WRITTEN")

	// The running site exports the same time.
	wantWords(t, g.run("volume", "export", "db", dir+"/site", past), "as of")
	if fileText(t, dir+"/site") != string(then) {
		t.Error("the site's export of a past time differs")
	}
	g.run("volume", "export", "db", dir+"/site.qcow2", "--format", "qcow2", past)
	if line := firstProgress(t, g, "volume", "export", "db", "-", past); !strings.HasPrefix(line, "export db: ") {
		t.Errorf("the progress is %q", line)
	}
	if strings.Contains(fileText(t, dir+"/site.qcow2"), "@at:") {
		t.Error("the image names the temporary snapshot")
	}
	await(t, "the temporary snapshot is gone", func() bool { return len(g.snapshots("db")) == 2 })

	for _, part := range []string{"/", "/locked/site/", "/log/"} {
		store.denied.Store(&part)
		for _, command := range []string{"volume export db " + dir + "/new", "volume list", "snapshot list db", "volume history db"} {
			r := execute(t, g.env, binary, append(strings.Fields(command), from[:2]...)...)
			if r.code == exitOK || strings.Count(r.stderr, "GetObject and ListBucket") != 1 || strings.Contains(r.stderr, "PutObject") {
				t.Errorf("%s without access to %s: %+v", command, part, r)
			}
		}
	}
	store.denied.Store(nil)

	other, _ := newMasterKey(t)
	refuses("needs master key", "db", dir+"/new", "--key-file", g.putFile("other", other))
	refuses("exists", "db", dir+"/out")
	refuses("not a regular file", "db", os.DevNull)
	refuses("volume list", "absent", dir+"/new")
	refuses("snapshot list", "db@absent", "-")
	refuses("in the future", "db", dir+"/new", "--at", "2999-01-01 00:00")
	refuses("volume history", "db", dir+"/new", "--from", mirror, "--at", "2h ago")
	for _, mistake := range [][]string{{dir + "/absent/new"}, {dir + "/new", "--at", "2999-01-01 00:00"}} {
		if r := read(append([]string{"volume", "export", "db"}, mistake...)...); r.code == exitOK || strings.Contains(r.stderr, "endpoint") {
			t.Errorf("%q must fail without advice on the store: %+v", mistake, r)
		}
	}
	g.fails(exitUsage, "needs --from", "volume", "export", "db", dir+"/new", "--key-file", g.dir+"/keys")
	limited := execute(t, g.env, "sh", append([]string{"-c", `ulimit -f 100; exec "$@"`, "sh", binary, "volume", "export", "db", dir + "/full"}, from...)...)
	if left, _ := filepath.Glob(dir + "/full*"); limited.code != exitFailed || len(left) > 0 {
		t.Errorf("without room: %+v, files %q", limited, left)
	}
	full := execute(t, g.env, "sh", append([]string{"-c", `exec "$@" >/dev/full`, "sh", binary, "volume", "export", "db", "-"}, from...)...)
	if full.code != exitFailed || !strings.HasSuffix(full.stderr, "no space left on device\n") || !strings.Contains(full.stderr, "incomplete") {
		t.Errorf("to a full disk: %+v", full)
	}

	// After a purge, the bucket's versions still have the volume.
	time.Sleep(time.Second) // they are dated in seconds
	beforePurge := "--at=" + time.Now().Format(time.RFC3339Nano)
	time.Sleep(2 * time.Second)
	id := g.show("db").UUID
	g.run("volume", "delete", "db", "--purge")
	await(t, "the volume is purged", func() bool { return read("volume", "export", "db", "-").code != exitOK })
	wantWords(t, exports(f.image("db"), "db", beforePurge).stderr, "versions")
	exports(f.image("db@monday"), "db@monday", beforePurge)

	// A damaged mirror yields no image.
	g.kill()
	objects, _ := filepath.Glob(g.dir + "/mirror/objects/volumes/*/log/*/*")
	for _, path := range slices.DeleteFunc(objects, func(path string) bool { return strings.Contains(path, id) }) {
		if body := []byte(fileText(t, path)); len(body) > 5<<10 {
			rand.NewChaCha8([32]byte{}).Read(body[4200:4300])
			if err := os.WriteFile(path, body, 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	refuses("missing or corrupt", id, dir+"/new", "--from", mirror)
	if n := store.writes.Load(); n > 0 {
		t.Errorf("the commands have tried %d writes", n)
	}
}

// firstProgress runs an export whose output nobody reads, and returns the first progress of the copy.
func firstProgress(t *testing.T, g *gatewayProcess, args ...string) string {
	cmd := exec.CommandContext(t.Context(), binary, append(args, "--api", g.api())...)
	_, errOut := cmd.StdoutPipe()
	stderr, err := cmd.StderrPipe()
	if err := errors.Join(errOut, err, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = cmd.Process.Kill(), cmd.Wait() }()
	lines := bufio.NewScanner(stderr)
	for lines.Scan() {
		if line := lines.Text(); strings.HasPrefix(line, "export ") && !strings.Contains(line, "finding that state") {
			return line
		}
	}
	return ""
}

func fileExists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// The bucket of each release is read without a gateway.
func TestCompatExportFromStoredBuckets(t *testing.T) {
	t.Parallel()
	need(t, "xz", "qemu-io", "qemu-img")
	exports := func(t *testing.T, bucket, keys, name string, want []byte, flags ...string) {
		t.Helper()
		args := append([]string{"volume", "export", name, filepath.Join(t.TempDir(), "out"), "--from", "file://" + bucket, "--key-file", keys}, flags...)
		if must(t, binary, args...); fileText(t, args[3]) != string(want) {
			t.Errorf("%s differs", name)
		}
	}
	exportsAll := func(t *testing.T, bucket, keys string, f family) {
		for name := range f {
			exports(t, bucket, keys, name, f.image(name))
		}
	}
	t.Run(string(baseline.First), func(t *testing.T) {
		g := unpackFixture(t, baseline.First.Path("standalone.tar.xz"), "bucket")
		uploaded, _ := fixtureWrites()
		must(t, "qemu-img", "create", "-f", "raw", g.dir+"/model", "4M")
		must(t, "qemu-io", append([]string{"-f", "raw", "-t", "unsafe", g.dir + "/model"}, uploaded...)...)
		exports(t, g.dir+"/bucket", "", "v", []byte(fileText(t, g.dir+"/model")))
	})
	t.Run(string(baseline.Second), func(t *testing.T) {
		g := unpackFixture(t, baseline.Second.Path("cluster.tar.xz"), "bucket", "keys")
		uploaded, _ := familyContent()
		exportsAll(t, g.dir+"/bucket", g.dir+"/keys", uploaded)
	})
	t.Run(string(baseline.Third), func(t *testing.T) {
		g := unpackFixture(t, baseline.Third.Path("cluster.tar.xz"), "bucket", "mirror", "keys", "facts")
		var facts siteFacts
		if err := json.Unmarshal([]byte(fileText(t, g.dir+"/facts")), &facts); err != nil {
			t.Fatal(err)
		}
		uploaded, _ := sitesContent()
		for _, bucket := range []string{g.dir + "/bucket", g.dir + "/mirror"} {
			exportsAll(t, bucket, g.dir+"/keys", uploaded)
			exports(t, bucket, g.dir+"/keys", "db", family{}.build(nil, sitesPast).image("db"), "--at", facts.Past.Format(time.RFC3339Nano))
		}
	})
	for _, release := range baseline.FromLevel(5) {
		t.Run(string(release), func(t *testing.T) {
			s := unpackLevel5(t, release.Path("standalone.tar.zst"), "standalone")
			keys := s.newNode("unused").dir + "/keys"
			for name, runs := range (family{}).build(nil, level5Uploaded) {
				if name != "charted" {
					exports(t, s.dir+"/bucket", keys, name, fragmentedImage(runs))
				}
			}
			if slices.Contains(baseline.FromLevel(6), release) {
				s := unpackLevel6(t, release.Path("level6.tar.zst"))
				exportsAll(t, s.dir+"/bucket", s.dir+"/keys", family{}.build(nil, level6Uploaded))
			}
		})
	}
}
