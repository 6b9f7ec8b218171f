// Package aio reads from files around the page cache, in batches. Concurrent reads share system calls,
// and none of them occupies a thread while the device works.
package aio

import (
	"context"
	"errors"
	"math"
	"runtime"
	"sync"

	"github.com/isergate/isergate/cache/vfs"
)

// depth is the most reads in the kernel. Further ones block a thread each.
const depth = 256

// Queue batches the reads of one device; a stall delays them all. Safe for concurrent use.
type Queue struct {
	kernel *kernel
	submit func([]*iocb) int // tests replace it
	slots  [depth]slot
	active sync.WaitGroup // slots in use

	mu            sync.Mutex
	free          []*slot
	queued, spare []*iocb
	submitting    bool
	closed        bool
}

// slot is a read from its start until its caller has the result.
type slot struct {
	number uint64
	cb     iocb
	buf    []byte // stays alive and in place for the kernel
	offset int64
	run    func(fd int) error // for the file's Control
	result chan int64         // bytes, or a negative error
}

// Open returns a queue. It fails if the kernel lacks AIO, or has reached fs.aio-max-nr.
func Open() (*Queue, error) {
	k, err := openKernel(depth)
	if err != nil {
		return nil, err
	}
	q := &Queue{kernel: k, submit: k.submit}
	for i := range q.slots {
		s := &q.slots[i]
		s.number, s.result, s.run = uint64(i), make(chan int64, 1), func(fd int) error { return q.read(s, fd) }
		q.free = append(q.free, s)
	}
	go k.completions(func(events []event) {
		for _, e := range events {
			q.slots[e.data].result <- e.result
		}
	})
	return q, nil
}

// ReadAt fills p from a file that was opened with vfs.Direct. It returns only when the device has finished
// with p, so ctx is merely told of the wait. If the queue is nil, full or closed, or the read fails, it makes a
// blocking read, which also gives the error.
func (q *Queue) ReadAt(ctx context.Context, f vfs.File, p []byte, off int64) error {
	vfs.WillWait(ctx)
	if file, ok := f.(vfs.SystemFile); ok && q != nil && len(p) > 0 {
		if s := q.take(); s != nil {
			s.buf, s.offset = p, off
			err := file.Control(s.run)
			if q.put(s); err == nil {
				return nil
			}
		}
	}
	_, err := f.ReadAt(p, off)
	return err
}

func (q *Queue) take() *slot {
	q.mu.Lock()
	defer q.mu.Unlock()
	last := len(q.free) - 1
	if last < 0 || q.closed {
		return nil
	}
	q.active.Add(1)
	s := q.free[last]
	q.free = q.free[:last]
	return s
}

func (q *Queue) put(s *slot) {
	s.buf = nil
	q.mu.Lock()
	q.free = append(q.free, s)
	q.mu.Unlock()
	q.active.Done()
}

// read queues a read, and waits for it. One caller at a time submits all that are queued.
func (q *Queue) read(s *slot, fd int) error {
	s.cb = q.kernel.read(s.number, fd, s.buf, s.offset)
	q.mu.Lock()
	q.queued = append(q.queued, &s.cb)
	first, alone := !q.submitting, len(q.free) == depth-1
	q.submitting = true
	q.mu.Unlock()
	if first {
		if !alone {
			runtime.Gosched() // the commands that have arrived with this one join its batch
		}
		q.submitQueued()
	}
	result := <-s.result
	if result == submitNext {
		q.submitQueued()
		result = <-s.result
	}
	if result != int64(len(s.buf)) {
		return errIncomplete
	}
	return nil
}

var errIncomplete = errors.New("aio: the read is incomplete")

// Results beside the kernel's.
const (
	refused    = math.MinInt64 + iota
	submitNext // the read is still queued, and its caller submits
)

// submitQueued submits one batch. It leaves later reads to the first of their callers.
func (q *Queue) submitQueued() {
	q.mu.Lock()
	batch := q.queued
	q.queued = q.spare[:0]
	q.mu.Unlock()
	for _, cb := range batch[q.submit(batch):] {
		q.slots[cb.data].result <- refused
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.spare, q.submitting = batch, len(q.queued) > 0; q.submitting {
		q.slots[q.queued[0].data].result <- submitNext
	}
}

// Close waits for the reads that have begun. It accepts nil.
func (q *Queue) Close() {
	if q == nil {
		return
	}
	q.mu.Lock()
	wasOpen := !q.closed
	q.closed = true
	q.mu.Unlock()
	if wasOpen {
		q.active.Wait()
		q.kernel.close()
	}
}
