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

// Values of Options.fastCommit with which the choice of the disk thread does not depend on the machine.
const (
	alwaysFast = time.Hour
	neverFast  = -1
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

// divertingFS is the real file system, except that writes and syncs go to a device while one is set.
type divertingFS struct {
	vfs.FS
	device   atomic.Pointer[vfs.File]
	onThread atomic.Int32 // writes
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
	f.fs.onThread.Add(1)
	if device := f.fs.device.Load(); device != nil {
		return (*device).(vfs.SystemFile).Control(do)
	}
	return f.File.(vfs.SystemFile).Control(do)
}

func (f divertedFile) SyncData() error {
	if device := f.fs.device.Load(); device != nil {
		return (*device).SyncData()
	}
	return f.File.SyncData()
}

func openDivertible(t *testing.T, r *recorder, fast time.Duration) (*Journal, *divertingFS) {
	t.Helper()
	d := &divertingFS{FS: vfs.OS()}
	opts := testOptions(d, r)
	opts.Dir, opts.fastCommit = t.TempDir(), fast
	opts.SegmentBytes, opts.JournalBytes = 4<<20, 8<<20
	j := mustOpen(t, opts, nil)
	t.Cleanup(func() { _ = j.Close() })
	return j, d
}

func openDiverted(t *testing.T, r *recorder, device string) (*Journal, *divertingFS) {
	t.Helper()
	j, d := openDivertible(t, r, neverFast)
	d.divert(t, device)
	return j, d
}

func (d *divertingFS) divert(t *testing.T, device string) {
	t.Helper()
	f, err := d.FS.OpenFile(device, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	d.device.Store(&f)
}

// warmUp commits the batches from which a journal judges its disk and its writers.
func warmUp(t *testing.T, j *Journal, r *recorder) {
	t.Helper()
	for key := range uint64(loneBatches) {
		commitOne(t, j, r, newEntry(KindData, key, BlockSize))
	}
}

func TestOnlySmallBatchesOnAFastDiskSkipTheThread(t *testing.T) {
	for _, c := range []struct {
		name     string
		fast     time.Duration
		bytes    int
		onThread int32
	}{
		{"small and fast", alwaysFast, 2 * BlockSize, 0},
		{"large", alwaysFast, shortBatch, 1},
		{"slow", neverFast, 2 * BlockSize, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRecorder(0)
			j, d := openDivertible(t, r, c.fast)
			warmUp(t, j, r)
			d.onThread.Store(0)
			commitOne(t, j, r, newEntry(KindData, loneBatches, c.bytes))
			if n := d.onThread.Load(); n != c.onThread {
				t.Errorf("%d writes used the thread, want %d", n, c.onThread)
			}
			if n := inlineWrites(t, j); n != 0 {
				t.Errorf("%d writes count as unable to use the thread, want 0", n)
			}
			checkReplay(t, j, loneBatches+1)
		})
	}
}

func TestConcurrentWritersUseTheThreadOfAFastDisk(t *testing.T) {
	r := newRecorder(0)
	j, d := openDivertible(t, r, alwaysFast)
	warmUp(t, j, r)
	d.onThread.Store(0)
	j.mu.Lock()
	j.patience.ticks = true // no timer starts, so a patient entry waits for the next one
	j.mu.Unlock()
	first := newEntry(KindData, loneBatches, BlockSize)
	first.Patient = true
	if err := put(j, r, first); err != nil {
		t.Fatal(err)
	}
	commitOne(t, j, r, newEntry(KindData, loneBatches+1, BlockSize))
	if n := d.onThread.Swap(0); n != 1 {
		t.Errorf("a batch of two entries used the thread %d times, want 1", n)
	}
	for i := range uint64(2 * loneBatches) {
		commitOne(t, j, r, newEntry(KindData, loneBatches+2+i, BlockSize))
	}
	if n := d.onThread.Load(); n != loneBatches-1 {
		t.Errorf("%d lone writes used the thread after that batch, want %d", n, loneBatches-1)
	}
	checkReplay(t, j, 3*loneBatches+2)
}

func TestTwoSlowBatchesReturnToTheThread(t *testing.T) {
	const fast, slow = fastCommit / 2, 2 * fastCommit
	var p pace
	for i, c := range []struct {
		took time.Duration
		want bool
	}{{fast, false}, {fast, true}, {slow, true}, {fast, true}, {slow, true}, {slow, false}, {slow, false}, {fast, true}} {
		p.note(BlockSize, c.took)
		if got := p.within(fastCommit); got != c.want {
			t.Errorf("after batch %d, of %v, the disk counts as fast: %t, want %t", i, c.took, got, c.want)
		}
	}
}

func TestFailedSyncOnAFastDiskIsFinal(t *testing.T) {
	r := newRecorder(0)
	j, d := openDivertible(t, r, alwaysFast)
	warmUp(t, j, r)
	d.divert(t, "/dev/null")
	commitOne(t, j, r, newEntry(KindData, loneBatches, BlockSize))
	if !errors.Is(j.Err(), syscall.EINVAL) || r.syncedLSN() != loneBatches {
		t.Errorf("the journal has synced LSN %d with error %v, want LSN %d and EINVAL", r.syncedLSN(), j.Err(), loneBatches)
	}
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
