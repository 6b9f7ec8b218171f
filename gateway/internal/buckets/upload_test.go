package buckets

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/objectstore/s3test"
)

func TestUploadsThroughProxy(t *testing.T) {
	ctx, server := t.Context(), s3test.New(t, s3test.Versitygw)
	for _, setting := range server.Env() {
		name, value, _ := strings.Cut(setting, "=")
		t.Setenv(name, value)
	}
	if err := server.CreateBucket(ctx, "bucket"); err != nil {
		t.Fatal(err)
	}
	target, _ := url.Parse(server.Endpoint)
	var limited atomic.Bool
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		const sse = "X-Amz-Server-Side-Encryption"
		options := r.Header.Get(sse) + " " + r.Header.Get(sse+"-Aws-Kms-Key-Id") + " " + r.Header.Get("X-Amz-Storage-Class")
		switch {
		case r.Method == http.MethodPut && options != "aws:kms alias/k STANDARD_IA":
			t.Errorf("upload options %q", options)
		case limited.Load() && r.ContentLength > 1000:
			w.WriteHeader(http.StatusRequestEntityTooLarge)
		case r.URL.Path == "/bucket/archived":
			http.Error(w, "<Error><Code>InvalidObjectState</Code></Error>", http.StatusForbidden)
		default:
			httputil.NewSingleHostReverseProxy(target).ServeHTTP(w, r)
		}
	}))
	defer proxy.Close()
	catalogue, err := catalog.OpenFile(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	c := config.Bucket{URL: "s3://bucket?region=us-east-1&endpoint=" + proxy.URL, Requests: 4, SSE: "aws:kms", SSEKMSKeyID: "alias/k", StorageClass: "STANDARD_IA"}
	set, err := New(c, t.TempDir(), func() catalog.Store { return catalogue }, mustMetrics(t), events.New(log), log)
	if err != nil {
		t.Fatal(err)
	}
	defer set.Close()

	limited.Store(true)
	if _, err := set.Open(ctx, c.URL); err == nil || !strings.Contains(err.Error(), "client_max_body_size") {
		t.Fatalf("attach behind a size limit: %v", err)
	}
	limited.Store(false)
	b, err := set.Open(ctx, c.URL)
	if err != nil {
		t.Fatal(err)
	}
	if left, err := b.List(ctx, "", "", 10); err != nil || len(left) > 0 {
		t.Errorf("the probe left %v, %v", left, err)
	}
	_, err = b.Get(ctx, "archived", 1)
	if since, reason := set.Outage(c.URL); err == nil || since != nil {
		t.Errorf("archived object: error %v, outage %q", err, reason)
	}
	limited.Store(true)
	err = b.PutIfAbsent(ctx, "large", make([]byte, 2000))
	if since, _ := set.Outage(c.URL); since == nil {
		t.Errorf("no outage although uploads fail with %v", err)
	}
}
