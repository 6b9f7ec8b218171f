package objectstore

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestPathStyleWithEndpointFromEnvironment(t *testing.T) {
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_ENDPOINT_URL_S3", "http://store.test")
	requests := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { requests <- r.Host + r.URL.Path }))
	defer server.Close()
	for url, want := range map[string]string{
		"s3://bucket":                  "store.test/bucket/k",
		"s3://bucket?path_style=false": "bucket.store.test/k",
	} {
		location, _ := ParseURL(url) // the gateway opens the canonical form
		b, err := Open(t.Context(), location.String(), Options{Credentials: &Credentials{AccessKeyID: "AK", SecretAccessKey: "SK"}})
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		transport := b.(*s3Bucket).transport
		transport.Proxy = nil
		transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
			return net.Dial("tcp", server.Listener.Addr().String())
		}
		if err := b.PutIfAbsent(t.Context(), "k", nil); err != nil {
			t.Fatal(err)
		}
		if got := <-requests; got != want {
			t.Errorf("%s: request for %s, want %s", url, got, want)
		}
	}
}
