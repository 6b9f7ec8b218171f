package homemap

import (
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/internal/testtier"
)

// takeFiles opens all files that the process may have open but for some, until give is called.
func takeFiles(t *testing.T, but int) (give func()) {
	t.Helper()
	var before unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &before); err != nil {
		t.Fatal(err)
	}
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 256, Max: before.Max}); err != nil {
		t.Fatal(err)
	}
	var all []*os.File
	give = sync.OnceFunc(func() {
		for _, f := range all {
			f.Close()
		}
		if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &before); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(give)
	for {
		f, err := os.Open(os.DevNull)
		if errors.Is(err, unix.EMFILE) {
			for range but {
				all[0].Close()
				all = all[1:]
			}
			if but == 0 { // finalizers may still close files
				if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Max: before.Max}); err != nil {
					t.Fatal(err)
				}
			}
			return give
		}
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, f)
	}
}

// A process that has used up its file descriptors writes no maps, and goes on when it has some again: nothing that was durable is lost, nobody reads anything
// else, and nobody takes the store for damaged.
func TestOutOfFiles(t *testing.T) {
	testtier.SlowUnderRace(t)
	dir := t.TempDir()
	s := mustOpenBadger(t, dir)
	defer func() { s.Close() }()
	value := make([]byte, 800<<10)
	durable := uint64(0)
	write := func() error {
		var b Batch
		n := durable
		for ; b.Fits(len(value)); n++ {
			value[0] = byte(n)
			b.put(Pages, n, func(dst []byte) []byte { return append(dst, value...) })
		}
		err := s.Apply(volume, &b)
		if err == nil {
			durable = n
		}
		return err
	}
	check := func() {
		t.Helper()
		for n := range durable {
			if got, ok, err := s.Get(volume, Pages, n, nil); err != nil || !ok || len(got) != len(value) || got[0] != byte(n) {
				t.Fatalf("record %d of %d: %d bytes, %v, %v", n, durable, len(got), ok, err)
			}
		}
	}
	other := uuid.New()
	put(t, s, other, Record{Meta, 0, []byte("x")}, Record{Pages, 1, []byte("x")})
	if err := write(); err != nil {
		t.Fatal(err)
	}

	give := takeFiles(t, 0)
	if err := write(); !errors.Is(err, unix.EMFILE) || s.stopped.Load() {
		t.Fatalf("with no file left: %v", err)
	}
	check()
	give()

	// Badger is asked all the same, as if others had taken the last ones just then.
	fails := func(what string, try func() error) {
		t.Helper()
		give, files := takeFiles(t, 0), s.files
		s.files = func(int) error { return nil }
		var err error
		for n := 0; err == nil && n < 20; n++ { // a new memtable is due after about eight
			err = try()
		}
		s.files = files
		if !errors.Is(err, unix.EMFILE) || !s.stopped.Load() {
			t.Fatalf("%s: %v", what, err)
		}
		if _, _, err := s.Get(volume, Pages, 0, nil); !errors.Is(err, unix.EMFILE) {
			t.Fatalf("read after %s: %v", what, err)
		}
		give()
	}
	view, err := s.View()
	if err != nil {
		t.Fatal(err)
	}
	fails("write", write)
	if err := write(); !errors.Is(err, unix.EMFILE) {
		t.Fatalf("opened again under a view: %v", err)
	}
	if _, _, err := view.Get(volume, Pages, 0, nil); !errors.Is(err, unix.EMFILE) {
		t.Fatalf("a view of what has stopped: %v", err)
	}
	view.Close()
	view.Close()
	check()
	if err := write(); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil { // no memtable may be on its way to a file
		t.Fatal(err)
	}
	s = mustOpenBadger(t, dir)
	give = takeFiles(t, 0)
	if err := s.Drop(other); !errors.Is(err, unix.EMFILE) {
		t.Errorf("drop with no file left: %v", err)
	}
	give()
	check()
	if err := s.Drop(other); err != nil {
		t.Fatal(err)
	}
	if all, err := s.Volumes(); err != nil || len(all) != 0 {
		t.Fatal(all, err)
	}
	check()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = mustOpenBadger(t, dir)
	check()
}

// Readers that are under way when Badger stops are not told that the store is damaged.
func TestReadWhileFilesRunOut(t *testing.T) {
	s := mustOpenBadger(t, t.TempDir())
	defer s.Close()
	s.files = func(int) error { return nil }
	put(t, s, volume, Record{Pages, 0, []byte("x")})
	var wg sync.WaitGroup
	var done atomic.Bool
	for range 2 {
		wg.Go(func() {
			for !done.Load() {
				if got, ok, err := s.Get(volume, Pages, 0, nil); err != nil || !ok || string(got) != "x" {
					t.Errorf("%q, %v, %v", got, ok, err)
					return
				}
			}
		})
	}
	give := takeFiles(t, 0)
	for n, err := uint64(1), error(nil); err == nil; n++ {
		if n == 1000 {
			t.Fatal("no file was missing")
		}
		var b Batch
		b.put(Pages, n, func(dst []byte) []byte { return append(dst, make([]byte, 1000<<10)...) })
		err = s.Apply(volume, &b)
		if err != nil && !errors.Is(err, unix.EMFILE) {
			t.Error(err)
		}
	}
	give()
	put(t, s, volume, Record{Pages, 1, []byte("y")})
	done.Store(true)
	wg.Wait()
}

// A store is opened with enough files left, or not at all: Badger ends the process if it runs out of them at the wrong moment.
func TestOpenWithFewFiles(t *testing.T) {
	dir := t.TempDir()
	s := mustOpenBadger(t, dir)
	put(t, s, volume, Record{Pages, 0, []byte("x")})
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	for few := 0; ; few++ {
		give := takeFiles(t, few)
		s, err := OpenBadger(dir, BadgerOptions{Logger: quiet})
		give()
		if err == nil {
			if _, ok, err := s.Get(volume, Pages, 0, nil); !ok || err != nil || few < spareFiles {
				t.Errorf("with %d files: %v, %v", few, ok, err)
			}
			s.Close()
			return
		}
		if !errors.Is(err, unix.EMFILE) || few > 50 {
			t.Fatalf("with %d files: %v", few, err)
		}
	}
}
