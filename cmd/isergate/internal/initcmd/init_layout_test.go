package initcmd

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/config"
)

func TestLayoutWarning(t *testing.T) {
	for _, c := range []struct {
		endpoint    string
		extendLocks bool
		want        string
	}{
		{"s3.eu-west-1.amazonaws.com", true, ""},
		{"s3.example.com", true, ""},
		{"a.r2.cloudflarestorage.com", false, "cannot be versioned: use the layout plain"},
		{"a.r2.cloudflarestorage.com", true, "bucket.extend_locks has no effect"},
		{"ams3.digitaloceanspaces.com", false, ""},
		{"ams3.digitaloceanspaces.com", true, "use the layout versioned"},
	} {
		got := layoutWarning(config.Bucket{URL: "s3://b?endpoint=https://" + c.endpoint, ExtendLocks: c.extendLocks})
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s, extend_locks %t: got the warning %q, want %q", c.endpoint, c.extendLocks, got, c.want)
		}
	}
}
