package journal

import (
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/cache/internal/mounttest"
	"github.com/isergate/isergate/cache/vfs"
)

// J12: goroutines and the garbage collector run while a commit waits for a frozen file system, or
// for a device that does not answer.
func TestStalledDiskStopsOnlyCommits(t *testing.T) { testStalledDisk(t, neverFast) }

// J12 also holds for the commit that finds out that a fast disk has stalled.
func TestFastDiskThatStallsStopsOnlyCommits(t *testing.T) { testStalledDisk(t, alwaysFast) }

func testStalledDisk(t *testing.T, fast time.Duration) {
	for _, kind := range mounttest.Kinds(t) {
		t.Run(kind, func(t *testing.T) {
			below := mounttest.New(t, t.TempDir(), "ext4", "1G") // freezing it stalls the device above
			r := newRecorder(0)
			opts := testOptions(vfs.OS(), r)
			point := mounttest.New(t, below, kind, "512M")
			opts.Dir, opts.fastCommit = filepath.Join(point, "journal"), fast
			j := mustOpen(t, opts, nil)
			defer j.Close()
			j.creating.Wait()
			warmUp(t, j, r)
			var writers sync.WaitGroup
			for _, frozen := range []string{point, below} {
				func() {
					before := r.syncedLSN()
					defer mounttest.Freeze(t, frozen)()
					e := newEntry(KindData, before, BlockSize)
					writers.Go(func() { // it may lead the commit
						if err := put(j, r, e); err != nil {
							t.Error(err)
						}
					})
					for j.Hung() < 300*time.Millisecond {
						if r.syncedLSN() > before || j.Err() != nil {
							t.Fatal("the commit has ended on a stalled disk:", j.Err())
						}
						time.Sleep(20 * time.Millisecond)
					}
					runtime.GC()
				}()
				writers.Wait()
				r.wait()
			}
			if n := inlineWrites(t, j); n > 0 {
				t.Errorf("%d writes could not use the thread", n)
			}
			checkReplay(t, j, loneBatches+2)
		})
	}
}
