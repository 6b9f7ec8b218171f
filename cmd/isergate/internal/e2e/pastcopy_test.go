package e2e

import (
	"bytes"
	"cmp"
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
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/s3test"
)

// copyRelay counts the bytes that a store returns, and can stall the copies of one volume.
type copyRelay struct {
	*httptest.Server
	downloaded, stalled atomic.Int64
	stalls              atomic.Pointer[string] // a UUID
}

func newCopyRelay(t *testing.T, endpoint string) *copyRelay {
	relay, proxy := new(copyRelay), httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.TrimPrefix(endpoint, "http://")})
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	proxy.ModifyResponse = func(r *http.Response) error {
		defer r.Body.Close()
		body, err := io.ReadAll(r.Body)
		relay.downloaded.Add(int64(len(body)))
		r.Body = io.NopCloser(bytes.NewReader(body))
		return err
	}
	relay.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if id := relay.stalls.Load(); id != nil && r.Method == http.MethodPut && strings.Contains(r.URL.Path, "volumes/"+*id) {
			relay.stalled.Add(1)
			<-r.Context().Done()
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(relay.Close)
	return relay
}

func (r *copyRelay) bucket(name string) string {
	return "s3://" + name + "/site?region=us-east-1&endpoint=" + r.URL
}

// A wiped bucket is copied inside its store. A clone is served first, the copy is killed, and a second
// run brings its sibling. ISERGATE_STORES selects other servers.
func TestUrgentVolumesComeBackFirst(t *testing.T) {
	t.Parallel()
	for kind := range strings.SplitSeq(cmp.Or(os.Getenv("ISERGATE_STORES"), string(s3test.Versitygw)), ",") {
		t.Run(kind, func(t *testing.T) { urgentVolumesComeBackFirst(t, s3test.New(t, s3test.Kind(kind))) })
	}
}

func urgentVolumesComeBackFirst(t *testing.T, server *s3test.Server) {
	if err := cmp.Or(server.CreateLockedBucket(t.Context(), "locked", 1), server.CreateLockedBucket(t.Context(), "new", 1)); err != nil {
		t.Fatal(err)
	}
	key, _ := newMasterKey(t)
	// The copy reads a part of each object, so their number must not depend on the speed of the import.
	fullObjects := strings.Replace(smallCache, "object_age: 200ms", "object_age: 10m", 1)
	g := newGatewayOn(t, server.URL("locked", "site"), fullObjects, "--open").useKeys(key)
	g.env = server.Env()
	g.start()
	content := map[string]string{}
	client, err := api.NewClient(g.api(), api.ClientOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for i, name := range []string{"base", "files"} {
		// The command would add the small objects of its checkpoints, which matter only at this size.
		request := api.ImportImage{Volume: api.CreateVolume{Name: name, Encrypt: true}, Format: "raw", Length: 32 << 20}
		if _, err := client.ImportImage(t.Context(), request, io.LimitReader(rand.NewChaCha8([32]byte{byte(i)}), request.Length)); err != nil {
			t.Fatal(err)
		}
		content[name] = g.run("volume", "export", name, "-")
	}
	g.run("snapshot", "create", "base", "gold")
	for _, name := range []string{"db", "sibling"} {
		g.run("volume", "clone", "base@gold", name, "--target", crashTarget)
		content[name] = content["base"]
	}
	relay := newCopyRelay(t, server.Endpoint)
	relay.stalls.Store(new(g.show("sibling").UUID))
	g.run("drain")
	g.kill()
	at := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(at) + 50*time.Millisecond) // a file system's clock is coarse
	if _, err := server.Wipe(t.Context(), "locked"); err != nil {
		t.Fatal(err)
	}

	copyPast := func(flags ...string) []string {
		return append([]string{"bucket", "copy", relay.bucket("locked"), relay.bucket("new"), "--at", at.Format(time.RFC3339)}, flags...)
	}
	g.fails(exitFailed, `no volume "bd"`, copyPast("--first", "bd")...)
	var inStore, verified gateway.CopyEstimate
	prices := g.putFile("prices.yaml", "cost: {egress_per_gib: 1024, put_per_thousand: 0, get_per_thousand: 0}") // 1 for each MiB
	g.json(&inStore, copyPast("--dry-run", "--config", prices)...)
	g.json(&verified, copyPast("--dry-run", "--config", prices, "--verify")...)
	if inStore.Bytes < 64<<20 || inStore.BytesInStore != inStore.Bytes || inStore.Price > 1 || int(verified.Price) != 128 {
		t.Fatalf("the estimate is %+v, and with --verify %+v", inStore, verified)
	}

	relay.downloaded.Store(0)
	var said bytes.Buffer
	copying := exec.CommandContext(t.Context(), binary, copyPast("--first", "db")...)
	copying.Env, copying.Stderr = slices.Concat(os.Environ(), g.env), &said
	if err := copying.Start(); err != nil {
		t.Fatal(err)
	}
	poll(time.Minute, func() bool { return relay.stalled.Load() > 0 })
	_ = copying.Process.Kill()
	_ = copying.Wait() // it was killed
	wantWords(t, said.String(), "costs about", "can be served")

	next := newGatewayOn(t, server.URL("new", "site"), smallCache, "--open").useKeys(key)
	next.env = g.env
	early := next.start().try("recovery", "rebuild", "--force")
	if wantWords(t, early.stderr, "sibling", "the copy is incomplete"); early.code != exitFailed {
		t.Errorf("the early rebuild exits with %d", early.code)
	}
	wantContent := func(name string) {
		t.Helper()
		if next.run("volume", "export", name, "-") != content[name] {
			t.Errorf("%s differs", name)
		}
	}
	wantContent("db")
	next.run("snapshot", "create", "db", "served")
	disk, written := next.lun("iqn.2026-11.com.example:db"), strings.Repeat("new!", 1024)
	if err := disk.Write(t.Context(), 0, []byte(written), true); err != nil {
		t.Fatal(err)
	}
	content["db@served"], content["db"] = content["db"], written+content["db"][len(written):]
	next.run("volume", "wait", "db", "--level", "object")
	next.run("snapshot", "delete", "base@gold")
	next.collect("base") // must not cancel the sibling, of which the bucket has nothing yet

	relay.stalls.Store(nil)
	var resumed gateway.CopyResult
	g.json(&resumed, copyPast("--first", "db")...)
	inUse := func(v gateway.CopiedVolume) bool { return v.Name == "db" && v.InUse }
	if len(resumed.Volumes) != 4 || !slices.ContainsFunc(resumed.Volumes, inUse) || resumed.Bytes > inStore.Bytes-32<<20 {
		t.Errorf("the second run: %+v", resumed)
	}
	t.Logf("both runs downloaded %d bytes for a copy of %d", relay.downloaded.Load(), inStore.Bytes)
	if relay.downloaded.Load() > inStore.Bytes/20 {
		t.Error("that is over 5%")
	}
	next.run("recovery", "rebuild")
	if _, err := disk.Session().OpenLUN(t.Context(), 1); err != nil {
		t.Errorf("the sibling is not attached: %v", err)
	}
	for name := range content {
		wantContent(name)
	}
	next.run("recovery", "drill", next.bucket(), "--key-file", filepath.Join(next.dir, "keys"), "--verify")
}
