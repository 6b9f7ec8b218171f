// Package mounttest mounts and freezes real file systems for tests.
package mounttest

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

// Kinds returns the supported file systems. It skips the test if they cannot be mounted.
func Kinds(t *testing.T) []string {
	t.Helper()
	testtier.System.Need(t, "mkfs.ext4", "mkfs.xfs", "mkfs.btrfs", "fsfreeze")
	if os.Geteuid() != 0 {
		t.Skip("only root mounts file systems")
	}
	return []string{"ext4", "xfs", "btrfs"}
}

func run(t *testing.T, program string, args ...string) {
	t.Helper()
	out, err := exec.Command(program, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", program, err, out)
	}
}

// New mounts a new file system, whose image is a file in dir.
func New(t *testing.T, dir, kind, size string) string {
	t.Helper()
	image, point := filepath.Join(dir, "image"), t.TempDir()
	run(t, "truncate", "-s", size, image)
	run(t, "mkfs."+kind, "-q", image)
	run(t, "mount", "-o", "loop", image, point)
	t.Cleanup(func() { run(t, "umount", point) })
	return point
}

// Freeze makes a file system hold all writes. Another process thaws it, at the latest after two
// minutes, and so also if this one has stopped. thaw then fails the test.
func Freeze(t *testing.T, point string) (thaw func()) {
	t.Helper()
	thawer := exec.Command("bash", "-c", `read -t 120; late=$(($? > 128)); fsfreeze -u "$0" && exit $late`, point)
	input, err := thawer.StdinPipe()
	if err == nil {
		err = thawer.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	run(t, "fsfreeze", "-f", point)
	return func() {
		_ = input.Close()
		if err := thawer.Wait(); err != nil {
			t.Error("the process did not run while its disk was stalled:", err)
		}
	}
}
