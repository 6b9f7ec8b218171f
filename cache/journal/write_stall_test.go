package journal

import (
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/isergate/isergate/cache/internal/mounttest"
	"github.com/isergate/isergate/cache/vfs"
)

// J12: goroutines and the garbage collector run while a commit waits for a frozen file system, or
// for a device that does not answer.
func TestStalledDiskStopsOnlyCommits(t *testing.T) {
	for _, kind := range mounttest.Kinds(t) {
		t.Run(kind, func(t *testing.T) {
			below := mounttest.New(t, t.TempDir(), "ext4", "1G") // freezing it stalls the device above
			r := newRecorder(0)
			opts := testOptions(vfs.OS(), r)
			point := mounttest.New(t, below, kind, "512M")
			opts.Dir = filepath.Join(point, "journal")
			j := mustOpen(t, opts, nil)
			defer j.Close()
			j.creating.Wait()
			for i, frozen := range []string{point, below} {
				func() {
					defer mounttest.Freeze(t, frozen)()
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
