package objectstore_test

import (
	"compress/gzip"
	"encoding/pem"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/s3test"
)

func TestProxyOffersHTTP2(t *testing.T) {
	cleanAWS(t)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	bundle := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("AWS_CA_BUNDLE", bundle)
	if err := openAt(t, fakeURL(server), someKeys).PutIfAbsent(t.Context(), "k", []byte("x")); err != nil {
		t.Fatal(err)
	}
}

// The store is real, so it verifies signatures.
func TestProxyRewritesRequests(t *testing.T) {
	cleanAWS(t)
	store := s3test.New(t, s3test.Versitygw)
	if err := store.CreateBucket(t.Context(), "bucket"); err != nil {
		t.Fatal(err)
	}
	target, _ := url.Parse(store.Endpoint)
	for name, c := range map[string]struct {
		rewrite func(*http.Request)
		advice  string // empty if the probe passes
	}{
		"encoding":    {func(r *http.Request) { r.Header.Set("Accept-Encoding", "identity,gzip(gfe)") }, ""},
		"SDK headers": {func(r *http.Request) { r.Header.Del("Amz-Sdk-Request"); r.Header.Del("Amz-Sdk-Invocation-Id") }, ""},
		"host":        {func(r *http.Request) { r.Host = target.Host }, "Host"},
		"condition":   {func(r *http.Request) { r.Header.Del("If-None-Match") }, "If-None-Match"},
	} {
		t.Run(name, func(t *testing.T) {
			proxy := httputil.NewSingleHostReverseProxy(target)
			b := fakeWith(t, objectstore.Options{Credentials: store.Credentials()}, func(w http.ResponseWriter, r *http.Request) {
				c.rewrite(r)
				proxy.ServeHTTP(w, r)
			})
			_, err := objectstore.Probe(t.Context(), b)
			if advice := objectstore.Advice(err); (err == nil) != (c.advice == "") || !strings.Contains(advice, c.advice) {
				t.Errorf("error %v, advice %q", err, advice)
			}
		})
	}
}

func TestProxyCompressesResponses(t *testing.T) {
	b := fake(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Encoding", "gzip")
		z := gzip.NewWriter(w)
		defer z.Close()
		_, _ = io.WriteString(z, "content")
	})
	if got, err := b.Get(t.Context(), "k", 100); err != nil || string(got) != "content" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestProxyLimitsUploads(t *testing.T) {
	b := fake(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusRequestEntityTooLarge)
	})
	for range 10 {
		if err := objectstore.ProbeUpload(t.Context(), b); !errors.Is(err, objectstore.ErrTooLarge) {
			t.Fatal(err)
		}
	}
}
