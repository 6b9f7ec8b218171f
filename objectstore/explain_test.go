package objectstore

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestExplain(t *testing.T) {
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	for want, code := range map[string]string{"denies access (403 AccessDenied)": "AccessDenied", "denies access (403)": "no code", "refuses connections": ""} {
		store := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "<Error><Code>"+code+"</Code><Message>private</Message></Error>", http.StatusForbidden)
		}))
		defer store.Close()
		location, _ := ParseURL("s3://bucket?region=r&endpoint=" + store.URL)
		b, err := Open(t.Context(), location.String(), Options{})
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		if code == "" {
			store.Close()
		}
		_, err = b.Get(t.Context(), "k", 1)
		if got := location.Explain(err); got != "S3 at "+strings.TrimPrefix(store.URL, "http://")+" "+want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
