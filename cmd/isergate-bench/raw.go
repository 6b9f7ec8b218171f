package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/iser/initiator/bench"
	"github.com/isergate/isergate/objectstore"
)

// The raw limits are measured in a process of their own: this program, called with workerArg. It reads one task and writes one
// rawResult, both JSON.
const workerArg = "raw-limit-worker"

// task is what a worker does.
type task struct {
	Kind     string        `json:"kind"` // put or get
	Depth    int           `json:"depth"`
	Duration time.Duration `json:"duration"` // of get, if it is random

	URL     string   `json:"url,omitempty"` // put, get
	Objects []object `json:"objects,omitempty"`
	Range   int      `json:"range,omitempty"`  // get: bytes of a request
	Random  bool     `json:"random,omitempty"` // get: ranges in random order, otherwise each once in order
}

// object is an object to put or get.
type object struct {
	Key  string `json:"key"`
	Size int64  `json:"size"`
}

// rawResult is what a worker measured.
type rawResult struct {
	Operations uint64        `json:"operations"`
	Bytes      uint64        `json:"bytes"`
	Elapsed    time.Duration `json:"elapsed"`
	CPU        time.Duration `json:"cpu"`
	P50        time.Duration `json:"p50"`
	P99        time.Duration `json:"p99"`
}

// rawLimit runs a task in a process of its own.
func (h *harness) rawLimit(ctx context.Context, t task, env []string) (rawResult, error) {
	self, err := os.Executable()
	if err != nil {
		return rawResult{}, err
	}
	text, err := json.Marshal(t)
	if err != nil {
		return rawResult{}, err
	}
	var out, problems bytes.Buffer
	cmd := exec.Command(self, workerArg)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(text), &out, &problems
	p, err := h.launcher.start("raw "+t.Kind, h.dir, cmd)
	if err != nil {
		return rawResult{}, err
	}
	select {
	case <-p.done:
	case <-ctx.Done():
		p.kill()
		return rawResult{}, ctx.Err()
	}
	if p.err != nil {
		return rawResult{}, fmt.Errorf("raw %s: %w: %s", t.Kind, p.err, problems.Bytes())
	}
	var r rawResult
	if err := json.Unmarshal(out.Bytes(), &r); err != nil {
		return rawResult{}, fmt.Errorf("raw %s: %w", t.Kind, err)
	}
	return r, nil
}

// worker is the main function of the process that rawLimit starts.
func worker(in io.Reader, out io.Writer) error {
	var t task
	if err := json.NewDecoder(in).Decode(&t); err != nil {
		return err
	}
	var r rawResult
	var err error
	switch t.Kind {
	case "put":
		r, err = putLimit(context.Background(), t)
	case "get":
		r, err = getLimit(context.Background(), t)
	default:
		err = fmt.Errorf("unknown task %q", t.Kind)
	}
	if err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(r)
}

// ownCPU returns the CPU time of this process.
func ownCPU() time.Duration {
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// rawBlock is the unit of direct writes.
const rawBlock = 4096

// openRaw opens a pre-zeroed file, around the page cache if that is asked for and can be, and returns its size in bytes.
func openRaw(path string, direct bool) (*os.File, int64, error) {
	var f *os.File
	err := error(unix.EINVAL)
	if direct {
		f, err = os.OpenFile(path, os.O_RDWR|vfs.Direct, 0)
	}
	if errors.Is(err, unix.EINVAL) {
		f, err = os.OpenFile(path, os.O_RDWR, 0)
	}
	if err != nil {
		return nil, 0, err
	}
	info, err := f.Stat()
	if err != nil {
		f.Close()
		return nil, 0, err
	}
	return f, info.Size(), nil
}

// window measures from the end of the first operations that it is told to skip to the end of the last one.
type window struct {
	mu      sync.Mutex
	skip    int // operations before it begins
	begin   time.Time
	used    time.Duration
	last    time.Time
	lastCPU time.Duration
	ops     uint64
	bytes   uint64
	hist    bench.Histogram
}

func newWindow(skip int) *window { return &window{skip: skip, begin: time.Now(), used: ownCPU()} }

func (w *window) record(start time.Time, bytes int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if w.skip > 0 {
		if w.skip--; w.skip == 0 {
			w.begin, w.used = now, ownCPU()
		}
		return
	}
	w.last, w.lastCPU = now, ownCPU()
	w.ops++
	w.bytes += uint64(bytes)
	w.hist.Record(now.Sub(start))
}

func (w *window) result() (rawResult, error) {
	if w.ops == 0 {
		return rawResult{}, errors.New("too few operations to measure anything")
	}
	return rawResult{Operations: w.ops, Bytes: w.bytes, Elapsed: w.last.Sub(w.begin), CPU: w.lastCPU - w.used,
		P50: w.hist.Quantile(0.5), P99: w.hist.Quantile(0.99)}, nil
}

// parallel calls f for 0 to n-1, depth at a time, until one fails.
func parallel(n, depth int, f func(i int) error) error {
	var next atomic.Int64
	var running sync.WaitGroup
	errs := make([]error, depth)
	var failed atomic.Bool
	for d := range depth {
		running.Go(func() {
			for !failed.Load() {
				i := int(next.Add(1) - 1)
				if i >= n {
					return
				}
				if errs[d] = f(i); errs[d] != nil {
					failed.Store(true)
				}
			}
		})
	}
	running.Wait()
	return errors.Join(errs...)
}

// putLimit puts the objects, conditionally as a gateway does, through the SDK and nothing else: no retry, no metrics, no format. It
// is measured from when the first Depth objects are put, as destaging is.
func putLimit(ctx context.Context, t task) (rawResult, error) {
	b, err := objectstore.Open(ctx, t.URL, objectstore.Options{})
	if err != nil {
		return rawResult{}, err
	}
	defer b.Close()
	var largest int64
	for _, o := range t.Objects {
		largest = max(largest, o.Size)
	}
	body := make([]byte, largest)
	_, _ = rand.NewChaCha8([32]byte{}).Read(body)
	w := newWindow(t.Depth)
	if err := parallel(len(t.Objects), t.Depth, func(i int) error {
		start := time.Now()
		o := t.Objects[i]
		if err := b.PutIfAbsent(ctx, o.Key, body[:o.Size]); err != nil {
			return err
		}
		w.record(start, int(o.Size))
		return nil
	}); err != nil {
		return rawResult{}, err
	}
	return w.result()
}

// getLimit gets ranges of the objects.
func getLimit(ctx context.Context, t task) (rawResult, error) {
	b, err := objectstore.Open(ctx, t.URL, objectstore.Options{})
	if err != nil {
		return rawResult{}, err
	}
	defer b.Close()
	type piece struct {
		key string
		off int64
		n   int
	}
	var pieces []piece
	for _, o := range t.Objects {
		for off := int64(0); off < o.Size; off += int64(t.Range) {
			pieces = append(pieces, piece{o.Key, off, int(min(int64(t.Range), o.Size-off))})
		}
	}
	if len(pieces) == 0 {
		return rawResult{}, errors.New("nothing to get")
	}
	buffers := sync.Pool{New: func() any { return new(make([]byte, t.Range)) }}
	w := newWindow(0)
	get := func(p piece) error {
		start := time.Now()
		buf := buffers.Get().(*[]byte)
		defer buffers.Put(buf)
		n, err := b.GetRange(ctx, p.key, p.off, (*buf)[:p.n])
		if err == nil && n != p.n {
			err = fmt.Errorf("%s: %d of %d bytes", p.key, n, p.n)
		}
		if err == nil {
			w.record(start, n)
		}
		return err
	}
	if !t.Random {
		err = parallel(len(pieces), t.Depth, func(i int) error { return get(pieces[i]) })
	} else {
		var stop atomic.Bool
		timer := time.AfterFunc(t.Duration, func() { stop.Store(true) })
		defer timer.Stop()
		err = parallel(1<<40, t.Depth, func(int) error {
			if stop.Load() {
				return io.EOF
			}
			return get(pieces[rand.IntN(len(pieces))])
		})
		if errors.Is(err, io.EOF) && stop.Load() {
			err = nil
		}
	}
	if err != nil {
		return rawResult{}, err
	}
	return w.result()
}
