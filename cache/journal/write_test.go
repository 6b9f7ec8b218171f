package journal

import (
	"errors"
	"io/fs"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	dto "github.com/prometheus/client_model/go"

	"github.com/isergate/isergate/cache/vfs"
)

func inlineWrites(t *testing.T, j *Journal) int {
	t.Helper()
	var m dto.Metric
	if err := j.metrics.inline.Write(&m); err != nil {
		t.Fatal(err)
	}
	return int(m.GetCounter().GetValue())
}

// commitOne returns when the journal has reported the entry.
func commitOne(t *testing.T, j *Journal, r *recorder, e *Entry) {
	t.Helper()
	if err := put(j, r, e); err != nil {
		t.Fatal(err)
	}
	r.wait()
}

// checkReplay closes the journal, and expects to find so many intact records in it.
func checkReplay(t *testing.T, j *Journal, want int) {
	t.Helper()
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	var records []replayed
	j = mustOpen(t, j.opts, collect(&records))
	defer j.Close()
	if len(records) != want {
		t.Errorf("%d records were replayed, want %d", len(records), want)
	}
	for _, r := range records {
		if err := checkPayload(j, r); err != nil {
			t.Error(err)
		}
	}
}

// divertingFS is the real file system, except that the disk thread writes to a device while one is set.
type divertingFS struct {
	vfs.FS
	device atomic.Pointer[vfs.File]
}

type divertedFile struct {
	vfs.File
	fs *divertingFS
}

func (d *divertingFS) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	return divertedFile{f, d}, err
}

func (f divertedFile) Control(do func(fd int) error) error {
	if device := f.fs.device.Load(); device != nil {
		return (*device).(systemFile).Control(do)
	}
	return f.File.(systemFile).Control(do)
}

func openDiverted(t *testing.T, r *recorder, device string) (*Journal, *divertingFS) {
	t.Helper()
	d := &divertingFS{FS: vfs.OS()}
	opts := testOptions(d, r)
	opts.Dir = t.TempDir()
	j := mustOpen(t, opts, nil)
	t.Cleanup(func() { _ = j.Close() })
	f, err := d.FS.OpenFile(device, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	d.device.Store(&f)
	return j, d
}

// /dev/null accepts the write and refuses the sync.
func TestFailedSyncOnThreadIsFinal(t *testing.T) {
	r := newRecorder(0)
	j, _ := openDiverted(t, r, "/dev/null")
	commitOne(t, j, r, newEntry(KindData, 1, BlockSize))
	failed, ok := errors.AsType[*fs.PathError](j.Err())
	if !ok || failed.Op != "fdatasync" || failed.Err != syscall.EINVAL {
		t.Errorf("the journal's error is %v", j.Err())
	}
	if r.syncedLSN() != 0 {
		t.Error("the entry was reported as synced")
	}
}

func TestFullDiskOnThreadStallsUntilThereIsRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorder(0)
		j, d := openDiverted(t, r, "/dev/full")
		if err := put(j, r, newEntry(KindData, 1, BlockSize)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		if !j.DiskFull() || j.Stalled() < 2*time.Second || r.syncedLSN() != 0 {
			t.Errorf("full: %t, stalled for %v, synced up to %d", j.DiskFull(), j.Stalled(), r.syncedLSN())
		}
		d.device.Store(nil)
		r.wait()
		if n := inlineWrites(t, j); n > 0 {
			t.Errorf("%d writes did not use the thread", n)
		}
		checkReplay(t, j, 1)
	})
}

func TestOnlyOversizedBatchesAreWrittenInline(t *testing.T) {
	const blocks = 1100 // more than one system call takes
	r := newRecorder(0)
	opts := testOptions(vfs.OS(), r)
	opts.Dir, opts.SegmentBytes, opts.JournalBytes = t.TempDir(), 36<<20, 72<<20
	j := mustOpen(t, opts, nil)
	defer j.Close()
	commitOne(t, j, r, newEntry(KindData, 1, BlockSize))
	if n := inlineWrites(t, j); n != 0 {
		t.Errorf("%d writes did not use the thread", n)
	}
	e, payload := newEntry(KindData, 2, blocks*BlockSize), vfs.AlignedBytes(blocks*BlockSize)
	fill(2, payload)
	for e.Payload = nil; len(payload) > 0; payload = payload[BlockSize:] {
		e.Payload = append(e.Payload, payload[:BlockSize])
	}
	commitOne(t, j, r, e)
	if n := inlineWrites(t, j); n != 1 {
		t.Errorf("%d writes were inline, want 1", n)
	}
	checkReplay(t, j, 2)
}
