// Package logqueue keeps a stalled, slow or closed log destination from blocking a server.
package logqueue

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"
)

const (
	// maxBytes bounds the lines that wait, which is about 20,000 ordinary ones.
	maxBytes = 4 << 20
	// Callers wait for their lines for at most maxWait at once, and for one waitShare-th of the time.
	// A working destination has then usually received a line before a crash that follows it.
	maxWait   = 50 * time.Millisecond
	waitShare = 100
	// stallAfter is how long one write may take before it is a fault.
	stallAfter = 10 * time.Second
	// reportEvery spaces the reports of dropped lines while the destination stays too slow.
	reportEvery = 10 * time.Second
	// flushLimit bounds Flush.
	flushLimit = 2 * time.Second
)

// Queue passes lines to a destination in order. If too many wait, it drops and counts the oldest, so
// that the last lines before an exit survive. Its methods may be called concurrently.
type Queue struct {
	out    io.Writer
	report func(dropped uint64) []byte

	mu         sync.Mutex // guards all below
	lines      [][]byte
	bytes      int
	idle       chan struct{} // closed when lines has been written; nil while nothing is being written
	writeBegan time.Time     // of the write in flight
	flushed    bool          // Flush has waited for that write
	failure    error         // of the last write
	torn       bool          // the destination ends within a line
	dropped    uint64
	unreported uint64
	reported   time.Time
	rested     time.Time // when callers may again wait for the whole of maxWait
}

// New returns a queue for out. report formats the line that takes the place of dropped ones, and may
// be nil. The queue has a goroutine only while lines wait.
func New(out io.Writer, report func(dropped uint64) []byte) *Queue {
	return &Queue{out: out, report: report}
}

// Write queues p as one line. It never fails, and waits for at most 50 ms.
func (q *Queue) Write(p []byte) (int, error) {
	q.mu.Lock()
	q.lines, q.bytes = append(q.lines, bytes.Clone(p)), q.bytes+len(p)
	for q.bytes > maxBytes && len(q.lines) > 1 {
		q.popLocked()
		q.dropLocked()
	}
	if q.idle != nil { // the destination is behind
		q.mu.Unlock()
		return len(p), nil
	}
	idle, began := make(chan struct{}), time.Now()
	q.idle, q.writeBegan = idle, began
	owed := max(0, q.rested.Sub(began))
	q.mu.Unlock()
	go q.drain()

	wait(idle, maxWait-owed/waitShare)
	q.mu.Lock()
	defer q.mu.Unlock()
	q.rested = began.Add(min(owed+time.Since(began)*waitShare, maxWait*waitShare))
	return len(p), nil
}

func wait(done <-chan struct{}, limit time.Duration) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	}
}

func (q *Queue) popLocked() []byte {
	line := q.lines[0]
	q.lines[0] = nil
	q.lines, q.bytes = q.lines[1:], q.bytes-len(line)
	return line
}

func (q *Queue) dropLocked() {
	q.dropped++
	q.unreported++
}

func (q *Queue) drain() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.lines) > 0 {
		line := q.popLocked()
		if n := q.unreported; n > 0 && (len(q.lines) == 0 || time.Since(q.reported) >= reportEvery) {
			if q.report == nil || q.writeLocked(q.report(n)) {
				q.unreported, q.reported = q.unreported-n, time.Now()
			}
		}
		if !q.writeLocked(line) {
			q.dropLocked()
		}
	}
	close(q.idle)
	q.idle = nil
}

// writeLocked releases the mutex during the write, and reports success.
func (q *Queue) writeLocked(line []byte) bool {
	if q.torn {
		line = append([]byte{'\n'}, line...)
	}
	q.writeBegan = time.Now()
	q.mu.Unlock()
	n, err := q.out.Write(line)
	q.mu.Lock()
	q.flushed = false
	if q.failure = err; n > 0 {
		q.torn = err != nil && line[n-1] != '\n'
	}
	return err == nil
}

// Flush waits for the queued lines, for at most two seconds. It does not wait twice for one blocked
// write. Call it before the process exits.
func (q *Queue) Flush() {
	q.mu.Lock()
	idle, repeated := q.idle, q.flushed
	q.flushed = idle != nil
	q.mu.Unlock()
	if idle != nil && !repeated {
		wait(idle, flushLimit)
	}
}

// Dropped returns the number of lines that were dropped, or that the destination refused.
func (q *Queue) Dropped() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.dropped
}

// Fault returns why lines are being delayed or lost, or nil.
func (q *Queue) Fault() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.idle != nil && time.Since(q.writeBegan) >= stallAfter:
		return fmt.Errorf("its reader has accepted nothing for %v", stallAfter)
	case q.failure != nil:
		return q.failure
	case q.unreported > 0 && q.idle != nil, time.Since(q.reported) < reportEvery:
		return errors.New("its reader is too slow")
	}
	return nil
}
