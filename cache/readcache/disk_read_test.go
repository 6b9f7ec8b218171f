package readcache

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
)

func TestHitOutsideThePageCache(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lines")
	v := open(t, Options{ReserveBytes: 1}).OpenDisk(vfs.OS(), path, fileBytes(8)).Volume(vol)
	writeLines(v, 0, 8, Written)
	v.d.sync()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	// Evict the seals, the data, and both.
	for _, span := range [][2]int64{{0, groupSeals}, {groupSeals, 0}, {0, 0}} {
		if err := unix.Fadvise(int(f.Fd()), span[0], span[1], unix.FADV_DONTNEED); err != nil {
			t.Fatal(err)
		}
		wantLines(t, v, 0, 8, 8)
	}
	if err := f.Truncate(fileBytes(7) + 5000); err != nil {
		t.Fatal(err)
	}
	wantLines(t, v, 0, 8, 7)
}
