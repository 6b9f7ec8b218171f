package aio

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/isergate/isergate/cache/vfs"
)

const blockBytes, blocks = 4096, 2 * depth

func block(n int) []byte {
	return bytes.Repeat(binary.LittleEndian.AppendUint64(nil, uint64(n)+1), blockBytes/8)
}

// countedFile counts blocking reads.
type countedFile struct {
	vfs.File
	blocking atomic.Int64
}

func (f *countedFile) ReadAt(p []byte, off int64) (int, error) {
	f.blocking.Add(1)
	return f.File.ReadAt(p, off)
}

func (f *countedFile) Control(do func(int) error) error {
	return f.File.(interface{ Control(func(int) error) error }).Control(do)
}

func setUp(t *testing.T) (*Queue, *countedFile) {
	path := filepath.Join(t.TempDir(), "file")
	var content []byte
	for n := range blocks {
		content = append(content, block(n)...)
	}
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := vfs.OS().OpenFile(path, os.O_RDONLY|vfs.Direct, 0)
	if err != nil {
		t.Skipf("no direct reads: %v", err)
	}
	t.Cleanup(func() { _ = f.Close() }) // a test may have closed it
	q, err := Open()
	if err != nil {
		t.Skipf("no AIO: %v", err)
	}
	t.Cleanup(q.Close)
	return q, &countedFile{File: f}
}

func wantBlock(ctx context.Context, t *testing.T, q *Queue, f vfs.File, n int) {
	p := vfs.AlignedBytes(blockBytes)
	if err := q.ReadAt(ctx, f, p, int64(n)*blockBytes); err != nil || !bytes.Equal(p, block(n)) {
		t.Errorf("block %d begins with %x: %v", n, p[:8], err)
	}
}

// stallFirstSubmit returns the number of submits so far. The first one waits for resume.
func (q *Queue) stallFirstSubmit() (submits *atomic.Int64, resume func()) {
	submits, resumed := new(atomic.Int64), make(chan struct{})
	q.submit = func(batch []*iocb) int {
		if submits.Add(1) == 1 {
			<-resumed
		}
		return q.kernel.submit(batch)
	}
	return submits, func() { close(resumed) }
}

func await(done func() bool) {
	for !done() {
		runtime.Gosched()
	}
}

// Reads that arrive during a stall form one batch, and those beyond the depth block instead. No read
// returns before the device has finished with its buffer, even if its command is aborted.
func TestReadsShareASubmit(t *testing.T) {
	q, f := setUp(t)
	submits, resume := q.stallFirstSubmit()
	aborted, abort := context.WithCancel(t.Context())
	abort()
	var reads sync.WaitGroup
	for n := range blocks {
		reads.Go(func() { wantBlock(aborted, t, q, f, n) })
		await(func() bool { return submits.Load() > 0 })
	}
	await(func() bool {
		q.mu.Lock()
		defer q.mu.Unlock()
		return len(q.queued) == depth-1 && f.blocking.Load() == blocks-depth
	})
	resume()
	if reads.Wait(); submits.Load() != 2 || f.blocking.Load() != blocks-depth {
		t.Errorf("%d submits and %d blocking reads", submits.Load(), f.blocking.Load())
	}
}

func TestRefusedReadsBlock(t *testing.T) {
	q, f := setUp(t)
	var submits, refusals atomic.Int64
	q.submit = func(batch []*iocb) int {
		n := len(batch) - int(submits.Add(1))%(len(batch)+1)
		if refusals.Add(int64(len(batch) - n)); n == 0 {
			return 0
		}
		return q.kernel.submit(batch[:n])
	}
	var reads sync.WaitGroup
	for reader := range 16 {
		reads.Go(func() {
			for n := reader; n < blocks; n += 16 {
				wantBlock(t.Context(), t, q, f, n)
			}
		})
	}
	if reads.Wait(); f.blocking.Load() != refusals.Load() || refusals.Load() == 0 {
		t.Errorf("%d refusals and %d blocking reads", refusals.Load(), f.blocking.Load())
	}
}

func TestErrorsAreThoseOfABlockingRead(t *testing.T) {
	q, f := setUp(t)
	p := vfs.AlignedBytes(2 * blockBytes)
	if err := q.ReadAt(t.Context(), f, p, (blocks-1)*blockBytes); !errors.Is(err, io.EOF) {
		t.Errorf("across the end: %v", err)
	}
	if err := errors.Join(f.Close(), q.ReadAt(t.Context(), f, p, 0)); !errors.Is(err, fs.ErrClosed) {
		t.Errorf("of a closed file: %v", err)
	}
}

func TestCloseWaitsForReads(t *testing.T) {
	q, f := setUp(t)
	submits, resume := q.stallFirstSubmit()
	var all sync.WaitGroup
	all.Go(func() { wantBlock(t.Context(), t, q, f, 1) })
	await(func() bool { return submits.Load() > 0 })
	all.Go(q.Close)
	await(func() bool {
		q.mu.Lock()
		defer q.mu.Unlock()
		return q.closed
	})
	wantBlock(t.Context(), t, q, f, 2)
	wantBlock(t.Context(), t, nil, f, 3)
	resume()
	if all.Wait(); f.blocking.Load() != 2 {
		t.Errorf("%d blocking reads", f.blocking.Load())
	}
}
