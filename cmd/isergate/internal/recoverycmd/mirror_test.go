package recoverycmd

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/objectstore/s3test"
)

func TestMirrorCommands(t *testing.T) {
	s, dir := clitest.StartShell(t), t.TempDir()
	s.OK("volume create v --size 1M")
	s.OK("mirror add far " + dir)
	s.OK("snapshot create v s --wait")
	s.OK("mirror wait far")
	s.OK("cost", "(mirror far)")
	s.OK("cost v", "(mirror far)")
	s.OK("mirror wait far --verify", " objects of 1 volume; replaced 0 corrupt and copied 0 missing.")

	var logs, settings []string
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, _ error) error {
		if !d.IsDir() && strings.Contains(path, "/log/") {
			logs = append(logs, path)
		} else if !d.IsDir() && strings.Contains(path, "/settings/") {
			settings = append(settings, path)
		}
		return nil
	})
	if err := errors.Join(os.Remove(settings[len(settings)-1]), os.Truncate(logs[len(logs)-1], 100)); err != nil {
		t.Fatal(err)
	}
	s.OK("mirror wait far --verify", "replaced 1 corrupt and copied 1 missing.")
}

func TestMirrorRate(t *testing.T) {
	s, image := clitest.StartShell(t), filepath.Join(t.TempDir(), "image")
	noise := make([]byte, 2<<20)
	_, _ = rand.Read(noise) // never fails
	if err := os.WriteFile(image, noise, 0o600); err != nil {
		t.Fatal(err)
	}
	s.OK("volume import " + image + " v")
	s.OK("drain")
	s.Exits(clitest.ExitUsage, "mirror add far "+t.TempDir()+" --rate fast", "invalid rate")
	s.Exits(clitest.ExitUsage, "mirror add far "+t.TempDir()+" --rate 1KiB", "at least 65536")
	s.OK("mirror add far "+t.TempDir()+" --rate 64KiB/s", "this downloads about 2", "uploads about 2", "takes at least 32s at 64 KiB/s per node")
	s.OK("mirror list", "64KiB/s")
	s.OK("mirror set far --rate unlimited")
	s.OK("mirror list", "unlimited")
	s.OK("mirror wait far")
	s.OK("mirror add near "+t.TempDir(), "--rate sets a limit")
}

func TestMirrorUploadOptions(t *testing.T) {
	store := s3test.New(t, s3test.Versitygw)
	for _, setting := range store.Env() {
		name, value, _ := strings.Cut(setting, "=")
		t.Setenv(name, value)
	}
	if err := store.CreateBucket(t.Context(), "second"); err != nil {
		t.Fatal(err)
	}
	target, _ := url.Parse(store.Endpoint)
	var uploaded atomic.Value
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		const sse = "X-Amz-Server-Side-Encryption"
		if r.Method == http.MethodPut && r.Header.Get(sse) == "" {
			http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
			return
		} else if r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/log/") {
			uploaded.Store(r.Header.Get(sse) + "," + r.Header.Get(sse+"-Aws-Kms-Key-Id") + "," + r.Header.Get("X-Amz-Storage-Class"))
		}
		httputil.NewSingleHostReverseProxy(target).ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	s := clitest.StartShell(t)
	s.OK("mirror add far s3://second?region=us-east-1&endpoint=" + proxy.URL + " --sse aws:kms --sse-kms-key-id alias/k")
	s.OK("mirror set far --storage-class STANDARD_IA --output json", "alias/k")
	s.OK("mirror list", "aws:kms", "STANDARD_IA")
	s.OK("mirror set far --sse AES256")
	s.Exits(clitest.ExitUsage, "mirror set far --storage-class GLACIER", "unreadable")
	s.Exits(clitest.ExitFailed, "mirror set far --sse=", "403")
	s.OK("volume create v --size 1M")
	s.OK("snapshot create v s --wait")
	s.OK("mirror wait far")
	if got := uploaded.Load(); got != "AES256,,STANDARD_IA" {
		t.Errorf("uploaded with %v", got)
	}
	s.OK("cost v", "Mirror far uses the storage class STANDARD_IA")
	s.OK("mirror switch far")
	s.OK("cost", "not of the storage class STANDARD_IA")
	s.OK("volume history v --output json", "STANDARD_IA")
}
