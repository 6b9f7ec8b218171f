package objectstore_test

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/isergate/isergate/objectstore"
)

func TestDetectRetention(t *testing.T) {
	cleanAWS(t)
	const (
		enabled    = "<Status>Enabled</Status>"
		noncurrent = "<NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays></NoncurrentVersionExpiration>"
		current    = "<Expiration><Days>30</Days></Expiration>"
		forever    = "versioning keeps deleted objects indefinitely"
	)
	rule := func(filter, action string) string {
		return "<Rule>" + enabled + "<Filter>" + filter + "</Filter>" + action + "</Rule>"
	}
	for name, c := range map[string]struct {
		versioning, lock, lifecycle, class string
		status                             int // of the settings that are not given
		want                               string
	}{
		"plain":           {},
		"not implemented": {status: 501},
		"outage":          {status: 503},
		"denied":          {status: 403, want: "no permission to read the settings for versioning, object lock, lifecycle"},
		"versioned":       {versioning: enabled, want: forever},
		"versions expire": {versioning: enabled, lifecycle: rule("<Prefix>site/</Prefix>", noncurrent), want: "versioning keeps deleted objects for 7 days"},
		"another prefix":  {versioning: enabled, lifecycle: rule("<Prefix>logs/</Prefix>", noncurrent+current), want: forever},
		"tagged objects":  {lifecycle: rule("<Tag><Key>a</Key><Value>b</Value></Tag>", current)},
		"delete markers":  {lifecycle: rule("", "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>")},
		"expiry":          {lifecycle: rule("", current), want: "a lifecycle rule expires current objects, which destroys volumes"},
		"storage class":   {class: "STANDARD_IA", want: "each object is billed for at least 30 days"},
		"locked": {
			lock: "<ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Years>1</Years></DefaultRetention></Rule>",
			want: "object lock keeps each object for 365 days",
		},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				for query, body := range map[string]string{"versioning": c.versioning, "object-lock": c.lock, "lifecycle": c.lifecycle} {
					if r.URL.Query().Has(query) && body != "" {
						fmt.Fprintf(w, "<Configuration>%s</Configuration>", body)
						return
					}
				}
				w.WriteHeader(cmp.Or(c.status, 404))
			}))
			defer server.Close()
			b, err := objectstore.Open(t.Context(), "s3://bucket/site?endpoint="+server.URL, objectstore.Options{
				Credentials: &objectstore.Credentials{AccessKeyID: "a", SecretAccessKey: "b"}, Upload: objectstore.UploadOptions{StorageClass: c.class},
			})
			if err != nil {
				t.Fatal(err)
			}
			defer b.Close()
			if got, err := objectstore.DetectRetention(t.Context(), b); got.String() != c.want || (err != nil) != (c.status == 503) {
				t.Errorf("got %q, %v; want %q", got, err, c.want)
			}
		})
	}
}
