package journal

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/isergate/isergate/cache/vfs"
)

// The file with the highest number leaves no gap in the names.
func TestMissingLastFile(t *testing.T) {
	for segments, refused := range map[uint64]bool{3: false, 4: true} {
		synctest.Test(t, func(t *testing.T) {
			mem, sink := vfs.NewMem(), newRecorder(0)
			j := mustOpen(t, testOptions(mem, sink), nil)
			for key := range segments {
				synctest.Wait()
				if err := errors.Join(j.Seal(t.Context()), put(j, sink, newEntry(KindData, key, BlockSize))); err != nil {
					t.Fatal(err)
				}
			}
			if err := errors.Join(j.Close(), mem.Remove(j.slotPath(3))); err != nil {
				t.Fatal(err)
			}
			var got []replayed
			j, err := Open(testOptions(mem, sink), collect(&got))
			if err == nil {
				j.Close()
			}
			if _, corrupt := errors.AsType[*CorruptError](err); corrupt != refused || (len(got) == 3) == refused {
				t.Errorf("%d segments: %d records replayed, error %v", segments, len(got), err)
			}
		})
	}
}
