package journal

import (
	"errors"
	"io/fs"
	"os"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
)

// cuttingFS is the real file system, except that the disk thread writes to a device while one is set.
type cuttingFS struct {
	vfs.FS
	device atomic.Pointer[os.File]
}

type cuttingFile struct {
	vfs.File
	fs *cuttingFS
}

func (s *cuttingFS) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := s.FS.OpenFile(name, flag, perm)
	return cuttingFile{f, s}, err
}

func (f cuttingFile) Control(do func(fd int) error) error {
	if device := f.fs.device.Load(); device != nil {
		return do(int(device.Fd()))
	}
	return f.File.(vfs.SystemFile).Control(do)
}

// fixedFile returns a file that cannot grow. The kernel ends a longer write at its size.
func fixedFile(t *testing.T, size int64) *os.File {
	t.Helper()
	fd, err := unix.MemfdCreate("fixed", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		t.Fatal(err)
	}
	f := os.NewFile(uintptr(fd), "fixed")
	t.Cleanup(func() { _ = f.Close() })
	err = f.Truncate(size)
	_, sealErr := unix.FcntlInt(f.Fd(), unix.F_ADD_SEALS, unix.F_SEAL_GROW)
	if err := errors.Join(err, sealErr); err != nil {
		t.Fatal(err)
	}
	return f
}

// The disk thread does not sync after a short write, so the batch must be written again.
func TestShortWriteOnThreadIsRepeated(t *testing.T) {
	const fits = 2 << 20 // a whole number of huge pages, because tmpfs cuts a write at the end of a page
	r, files := newRecorder(0), &cuttingFS{FS: vfs.OS()}
	opts := testOptions(files, r)
	opts.Dir, opts.fastCommit = t.TempDir(), neverFast
	opts.SegmentBytes, opts.JournalBytes = 16<<20, 32<<20
	j := mustOpen(t, opts, nil)
	defer j.Close()
	files.device.Store(fixedFile(t, fits))
	commitOne(t, j, r, newEntry(KindData, 1, fits))
	files.device.Store(nil)
	if r.syncedLSN() != 1 {
		t.Fatalf("the entry is not synced: %v", j.Err())
	}
	checkReplay(t, j, 1)
}
