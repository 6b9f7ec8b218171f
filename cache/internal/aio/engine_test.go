package aio_test

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/aio"
	"github.com/isergate/isergate/objectstore"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// readCalls returns how many system calls of the process have read something. AIO does not count.
func readCalls(t *testing.T) (n int) {
	text, err := os.ReadFile("/proc/self/io")
	if err != nil {
		t.Skip(err)
	}
	_, rest, _ := strings.Cut(string(text), "syscr:")
	_, err = fmt.Sscan(rest, &n)
	must(t, err)
	return n
}

// eachSegment calls do with the journal's segments and the pool's files.
func eachSegment(t *testing.T, dir string, do func(*os.File) error) {
	must(t, filepath.WalkDir(dir+"/journal", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			return nil // the pool has renamed it
		}
		defer f.Close()
		return do(f)
	}))
}

// The page cache keeps losing the data of an engine on a real disk, in the journal and in the pool's files.
func TestEngineReadsDirectlyAndVerifies(t *testing.T) {
	const size, step, readers, reads = 32 << 20, 256 << 10, 8, 128
	dir, ctx := t.TempDir(), t.Context()
	if !aio.Suits(dir) {
		t.Skip("the temporary directory is on neither ext4 nor XFS")
	}
	e, err := cache.Open(ctx, cache.Options{
		Dir: dir, Node: uuid.New(), HomeStore: homemap.NewMem(), Logger: slog.New(slog.DiscardHandler), FormatLevel: 6,
		SegmentBytes: 4 << 20, JournalBytes: 24 << 20, DirtyBudget: 8 << 20, ArenaBytes: 16 << 20, MaxObjectBytes: 1 << 20,
		ReadCacheBytes: 256 << 20, HotMemoryBytes: -1,
	})
	must(t, err)
	defer func() { must(t, e.Close(context.Background())) }()
	v, err := e.Create(ctx, cache.VolumeConfig{ID: uuid.New(), Name: "v", SizeBytes: size, BlockSize: 512, Policy: cache.DefaultPolicy, Bucket: objectstore.NewMem()})
	must(t, err)
	image := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(image) // never fails
	for off := 0; off < size; {
		l, err := v.Reserve(ctx, int64(off), step)
		must(t, err)
		for _, b := range l.Buffers() {
			off += copy(b, image[off:])
		}
		must(t, l.Commit(ctx, false))
	}
	must(t, v.Wait(ctx, cache.Object))

	round := func(seed uint64) (calls int) {
		eachSegment(t, dir, func(f *os.File) error { return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) })
		before := readCalls(t)
		var all sync.WaitGroup
		for reader := range uint64(readers) {
			all.Go(func() {
				rng := rand.New(rand.NewPCG(seed, reader))
				for range reads {
					off, n := rng.Int64N(size/512-16)*512, 512*(1+rng.Int64N(16))
					b, err := v.Read(ctx, off, n)
					if err != nil {
						t.Error(err)
						return
					}
					if !bytes.Equal(bytes.Join(b.Buffers(), nil), image[off:][:n]) {
						t.Errorf("wrong data in %d bytes at %d", n, off)
					}
					b.Release()
				}
			})
		}
		all.Wait()
		return readCalls(t) - before
	}
	for seed := uint64(0); round(seed) > readers*reads*2/3; seed++ {
		if seed == 100 {
			t.Fatal("the reads still use the page cache")
		}
	}
	missed := v.CacheStatus().MissBytes
	eachSegment(t, dir, func(f *os.File) (err error) {
		info, err := f.Stat()
		for at := int64(64 << 10); err == nil && at < info.Size(); at += 256 << 10 {
			_, err = f.WriteAt([]byte("damage"), at)
		}
		return err
	})
	if round(1000); v.CacheStatus().MissBytes == missed {
		t.Error("no damaged block was fetched again")
	}
}
