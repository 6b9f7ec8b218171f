package volumecmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
)

func TestDryRunSaysWhatItOmits(t *testing.T) {
	s := clitest.StartShell(t)
	s.OK("volume create v --size 1MiB")
	s.OK("volume wait --level object v")
	s.OK("volume gc v --dry-run", "Would defragment", "The estimate omits")
}

func TestCollectionOfDamagedVolumeFails(t *testing.T) {
	t.Parallel()
	s, image := clitest.StartShell(t), filepath.Join(t.TempDir(), "image")
	if err := os.WriteFile(image, []byte(strings.Repeat("data", 1<<18)), 0o600); err != nil {
		t.Fatal(err)
	}
	s.OK("volume import --format raw --compression off " + image + " v")
	if err := filepath.Walk(s.Bucket, func(path string, info os.FileInfo, err error) error {
		if err == nil && info.Size() > 100<<10 {
			return os.Remove(path)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	s.Exits(clitest.ExitFailed, "volume verify v", "bucket damaged")
	s.Exits(clitest.ExitFailed, "volume gc v", "bucket damaged")
	s.Exits(clitest.ExitFailed, "volume gc v --wait", "cannot collect")
	s.OK("volume gc v --dry-run")
}
