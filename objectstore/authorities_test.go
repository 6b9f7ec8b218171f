package objectstore

import (
	"crypto/x509"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
)

func TestBundleAddsToSystemAuthorities(t *testing.T) {
	want, err := x509.SystemCertPool()
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	want.AddCert(server.Certificate())
	bundle := t.TempDir() + "/ca.pem"
	if err := os.WriteFile(bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("AWS_CA_BUNDLE", bundle)
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	b, err := Open(t.Context(), "s3://bucket?endpoint="+server.URL, Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	if !b.(*s3Bucket).transport.TLSClientConfig.RootCAs.Equal(want) {
		t.Error("the authorities are not the system's plus the bundle's")
	}
}
