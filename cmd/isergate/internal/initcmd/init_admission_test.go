package initcmd

import (
	"errors"
	"math"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestInitRefusesAnotherSitesBucket(t *testing.T) {
	record := volumelog.SiteKey{Name: "record/" + uuid.NewString(), Term: math.MaxUint64, Revision: 1}
	for key, body := range map[string]string{record.String(): "sealed", "mirror-of": `{"source":"s3://production"}`} {
		t.Chdir(t.TempDir())
		url := "file://" + t.TempDir()
		b, err := objectstore.Open(t.Context(), url, objectstore.Options{})
		if err == nil {
			err = errors.Join(b.PutIfAbsent(t.Context(), key, []byte(body)), b.Close())
		}
		if err != nil {
			t.Fatal(err)
		}
		args := []string{"--bucket", url, "--journal", "256MiB", "--read-cache", "64MiB"}
		_, err = clitest.InitIn(t, "a", "", args...)
		if left, _ := filepath.Glob("a/*"); err == nil || !strings.Contains(err.Error(), "--replace") || left != nil {
			t.Fatalf("with %s: %v, and left %q", key, err, left)
		}
		if said, err := clitest.InitIn(t, "a", "", append(args, "--share-bucket")...); err != nil {
			t.Fatal(said, err)
		}
		if said, err := clitest.InitIn(t, "b", "", "--from", "a", "--address", "127.0.0.2"); err != nil {
			t.Fatal(said, err)
		}
	}
}
