package objectstore_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/isergate/isergate/objectstore"
)

func TestVendorErrors(t *testing.T) {
	for _, c := range []struct {
		status        int
		code, message string // without a code, the response is a proxy's HTML page
		class, advice string
	}{
		{403, "InvalidObjectState", "", "invalid", "archived"},
		{400, "KMS.DisabledException", "", "denied", "KMS key"},
		{400, "KMS.NotFoundException", "", "denied", "KMS key"},
		{403, "AccessDenied", "not authorized to perform: kms:Decrypt", "denied", "KMS key"},
		{501, "NotImplemented", "Server side encryption specified but KMS is not configured", "denied", "KMS key"},
		{400, "KMS.ThrottlingException", "", "transient", "throttling"},
		{400, "ThrottlingException", "", "transient", "throttling"},
		{503, "SlowDown", "", "transient", "throttling"},
		{400, "XMinioAdminBucketQuotaExceeded", "", "full", "quota"},
		{403, "AccessDenied", "Forbidden: Bucket size quota is reached", "full", "quota"},
		{403, "AccessDenied", "Cannot upload files, storage cap exceeded.", "full", "quota"},
		{403, "AccessDenied", "download bandwidth or transaction (Class B) cap exceeded", "denied", "downloads"},
		{400, "InvalidStorageClass", "", "invalid", "storage_class"},
		{403, "AccessDenied", "AWS authentication requires a valid Date or x-amz-date header", "denied", "dialect=gcs"},
		{403, "AccessDenied", "", "denied", "credential"},
		{413, "", "", "invalid", "client_max_body_size"},
		{403, "", "", "denied", "proxy"},
		{301, "", "", "wrong_region", "https"},
		{502, "", "", "transient", "proxy"},
	} {
		b := fake(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(c.status)
			if c.code == "" {
				fmt.Fprint(w, "<html><body><hr>nginx</body></html>")
			} else {
				fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%s</Message></Error>", c.code, c.message)
			}
		})
		_, getErr := b.GetRange(t.Context(), "the/key", 0, make([]byte, 1))
		for _, err := range []error{getErr, b.PutIfAbsent(t.Context(), "the/key", nil)} {
			class, advice := objectstore.Classify(err), objectstore.Advice(err)
			want := c.class
			if want == "full" && err == getErr { // a read needs no space
				want = "denied"
			}
			if class.String() != want || !strings.Contains(advice, c.advice) || !strings.Contains(err.Error(), "the/key") {
				t.Errorf("%v: class %v, advice %q; want %s, %q", err, class, advice, want, c.advice)
			}
		}
	}
}

func TestRefusedReadIsNotAFullStore(t *testing.T) {
	for status, want := range map[int]objectstore.Class{403: objectstore.ClassDenied, 503: objectstore.ClassTransient} {
		b := fake(t, func(w http.ResponseWriter, _ *http.Request) { xmlError(w, status, "QuotaExceeded") })
		_, headErr := b.Head(t.Context(), "k") // precedes each put of a single writer
		_, listErr := b.List(t.Context(), "", "", 1)
		for _, err := range []error{headErr, listErr} {
			if class := objectstore.Classify(err); class != want {
				t.Errorf("%v: class %v, want %v", err, class, want)
			}
		}
	}
}
