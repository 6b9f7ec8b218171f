package journal

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/testtier"
)

func run(t *testing.T, program string, args ...string) {
	t.Helper()
	out, err := exec.Command(program, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", program, err, out)
	}
}

// mountNew mounts a new file system, whose image is a file in dir.
func mountNew(t *testing.T, dir, kind, size string) string {
	t.Helper()
	image, point := filepath.Join(dir, "image"), t.TempDir()
	run(t, "truncate", "-s", size, image)
	run(t, "mkfs."+kind, "-q", image)
	run(t, "mount", "-o", "loop", image, point)
	t.Cleanup(func() { run(t, "umount", point) })
	return point
}

// freeze makes a file system hold all writes. Another process thaws it, at the latest after two
// minutes, and so also if this one has stopped. thaw then fails the test.
func freeze(t *testing.T, point string) (thaw func()) {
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

// J12: goroutines and the garbage collector run while a commit waits for a frozen file system, or
// for a device that does not answer.
func TestStalledDiskStopsOnlyCommits(t *testing.T) {
	testtier.System.Need(t, "mkfs.ext4", "mkfs.xfs", "mkfs.btrfs", "fsfreeze")
	if os.Geteuid() != 0 {
		t.Skip("only root mounts file systems")
	}
	for _, kind := range []string{"ext4", "xfs", "btrfs"} {
		t.Run(kind, func(t *testing.T) {
			below := mountNew(t, t.TempDir(), "ext4", "1G") // freezing it stalls the device above
			r := newRecorder(0)
			opts := testOptions(vfs.OS(), r)
			point := mountNew(t, below, kind, "512M")
			opts.Dir = filepath.Join(point, "journal")
			j := mustOpen(t, opts, nil)
			defer j.Close()
			j.creating.Wait()
			for i, frozen := range []string{point, below} {
				func() {
					defer freeze(t, frozen)()
					if err := put(j, r, newEntry(KindData, uint64(i), BlockSize)); err != nil {
						t.Fatal(err)
					}
					for j.Hung() < 300*time.Millisecond {
						if r.syncedLSN() > uint64(i) || j.Err() != nil {
							t.Fatal("the commit has ended on a stalled disk:", j.Err())
						}
						time.Sleep(20 * time.Millisecond)
					}
					runtime.GC()
				}()
				r.wait()
			}
			if n := inlineWrites(t, j); n > 0 {
				t.Errorf("%d writes did not use the thread", n)
			}
			checkReplay(t, j, 2)
		})
	}
}
