package diskthread

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func start(t *testing.T) *Thread {
	t.Helper()
	thread, err := Start()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := thread.Close(); err != nil {
			t.Error(err)
		}
	})
	return thread
}

func open(t *testing.T, path string) int {
	t.Helper()
	fd, err := unix.Open(path, unix.O_CREAT|unix.O_WRONLY|unix.O_CLOEXEC, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Close(fd) })
	return fd
}

// A collection would never end if it waited for the thread, which is in a raw call at any time.
func TestWritesBesideTheCollector(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	thread, fd := start(t), open(t, path)
	var want []byte
	for i := range 20 {
		bufs := [][]byte{bytes.Repeat([]byte{byte(i)}, 1000*i), nil, {1, 2, 3}}
		collected := make(chan struct{})
		go func() {
			runtime.GC()
			close(collected)
		}()
		_, err := thread.WriteSynced(fd, bufs, int64(len(want)))
		if err != nil {
			t.Fatal(err)
		}
		want = append(want, slices.Concat(bufs...)...)
		<-collected
	}
	got, err := os.ReadFile(path)
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("the file differs from what was written: %v", err)
	}
}

// /dev/null accepts writes and refuses syncs, and /dev/full refuses both.
func TestWritesAndThenSyncs(t *testing.T) {
	thread := start(t)
	for path, want := range map[string]os.SyscallError{
		"/dev/null": {Syscall: "fdatasync", Err: unix.EINVAL},
		"/dev/full": {Syscall: "pwritev", Err: unix.ENOSPC},
	} {
		_, err := thread.WriteSynced(open(t, path), [][]byte{{1}}, 0)
		got, ok := errors.AsType[*os.SyscallError](err)
		if !ok || *got != want {
			t.Errorf("%s: got %v, want %v", path, err, &want)
		}
	}
}

func TestIncompleteWrites(t *testing.T) {
	thread, fd := start(t), open(t, filepath.Join(t.TempDir(), "file"))
	unreadable, err := unix.Mmap(-1, 0, 4096, unix.PROT_NONE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Munmap(unreadable) }()
	for name, bufs := range map[string][][]byte{
		"a short write":    {make([]byte, 4<<20), unreadable},
		"too many buffers": slices.Repeat([][]byte{{1}}, maxVectors+1),
	} {
		_, err := thread.WriteSynced(fd, bufs, 0)
		if err != ErrIncomplete {
			t.Errorf("%s: got %v, want %v", name, err, ErrIncomplete)
		}
	}
	_, err = thread.WriteSynced(fd, slices.Repeat([][]byte{{1}}, maxVectors), 0)
	if err != nil {
		t.Error(err)
	}
}

func TestWriteAllocatesNothing(t *testing.T) {
	thread, fd, bufs := start(t), open(t, filepath.Join(t.TempDir(), "file")), [][]byte{{1}}
	allocs := testing.AllocsPerRun(10, func() { _, _ = thread.WriteSynced(fd, bufs, 0) })
	if allocs > 0 {
		t.Errorf("%v allocations for each write", allocs)
	}
}

func TestCloseReleasesDescriptors(t *testing.T) {
	count := func() int {
		t.Run("thread", func(t *testing.T) { start(t) })
		list, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			t.Fatal(err)
		}
		return len(list)
	}
	first, second := count(), count()
	if second > first {
		t.Errorf("a thread leaves %d descriptors open", second-first)
	}
}

func TestSimulatedTimePasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		thread, fd := start(t), open(t, filepath.Join(t.TempDir(), "file"))
		_, err := thread.WriteSynced(fd, [][]byte{{1}}, 0)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour) // never returns if the thread belongs to the bubble
	})
}
