package buckets

import (
	"testing"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/objectstore"
)

func TestMirrorHasItsOwnUploadOptions(t *testing.T) {
	m := &catalog.Mirror{URL: "s3://second", SSE: "aws:kms", KMSKeyID: "key", StorageClass: "STANDARD_IA"}
	own := objectstore.UploadOptions{SSE: "aws:kms", KMSKeyID: "key", StorageClass: "STANDARD_IA"}
	for _, c := range []struct {
		main, sse string
		want      objectstore.UploadOptions
	}{{"s3://first", "AES256", own}, {m.URL, "", own}, {m.URL, "AES256", objectstore.UploadOptions{SSE: "AES256"}}} {
		var b Set
		b.Main, b.config.SSE = c.main, c.sse
		if got := b.options(m).Upload; got != c.want {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}
