// Package interrupt ends waits for pipes and terminals once the process has been told to stop. Such a
// system call cannot be cancelled, so it is left behind, and the caller can clean up and exit.
package interrupt

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"time"
)

// grace lets the last output of an interrupted command reach a reader that still works.
const grace = time.Second

var errGaveUp = fmt.Errorf("gave up waiting for a pipe or terminal: %w", context.Canceled)

var raised = make(chan struct{})

// Raise reports that the process has received a signal to stop.
var Raise = sync.OnceFunc(func() { close(raised) })

// Await returns the result of f, which may block. After Raise it waits for one more second, and then
// returns an error that is context.Canceled.
func Await[T any](f func() (T, error)) (none T, _ error) {
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = f()
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-raised:
	}
	select {
	case err := <-done:
		return result, err
	case <-time.After(grace):
		return none, errGaveUp
	}
}

// MayBlock reports whether a file of this mode can make its user wait for another process.
func MayBlock(mode os.FileMode) bool {
	return mode&(os.ModeNamedPipe|os.ModeSocket|os.ModeCharDevice) != 0
}

// Open is os.Open, which waits for the writer of a named pipe.
func Open(path string) (*os.File, error) {
	return Await(func() (*os.File, error) { return os.Open(path) })
}

// ReadAll reads at most limit bytes.
func ReadAll(r io.Reader, limit int64) ([]byte, error) {
	return Await(func() ([]byte, error) { return io.ReadAll(io.LimitReader(r, limit)) })
}

// Writer returns w, with its writes under Await if it is a pipe, a socket or a terminal.
func Writer(w io.Writer) io.Writer {
	if f, ok := w.(*os.File); ok {
		if info, err := f.Stat(); err == nil && MayBlock(info.Mode()) {
			return &writer{file: f}
		}
	}
	return w
}

// Unwrap undoes Writer.
func Unwrap(w io.Writer) io.Writer {
	if wrapped, ok := w.(*writer); ok {
		return wrapped.file
	}
	return w
}

type writer struct {
	file *os.File

	mu     sync.Mutex
	buf    []byte // a write that is left behind must not keep the caller's bytes
	gaveUp bool
}

func (w *writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.gaveUp {
		return 0, errGaveUp
	}
	w.buf = append(w.buf[:0], p...)
	n, err := Await(func() (int, error) { return w.file.Write(w.buf) })
	w.gaveUp = err == errGaveUp
	return n, err
}
