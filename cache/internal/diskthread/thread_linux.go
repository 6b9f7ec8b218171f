// Package diskthread writes and syncs files on a thread that stays outside Go's scheduler.
//
// An ordinary system call wakes the runtime's monitor, which then naps every 20 µs until the call
// returns. A raw call avoids that, but stops every garbage collection for as long as it blocks. Here
// the calls that can block run on a thread that the runtime takes to be in one endless system call.
// The caller only signals that thread, and waits in the network poller.
package diskthread

import (
	"errors"
	"io"
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// maxVectors is the system's limit of buffers in one call (IOV_MAX).
const maxVectors = 1024

// ErrIncomplete means that one system call could not write all buffers. Some may have been written,
// and nothing was synced.
var ErrIncomplete = errors.New("diskthread: incomplete write")

// Thread is a running thread. One goroutine at a time may use it.
type Thread struct {
	task    *task
	replies *os.File // the pipe's reading end
	poller  syscall.RawConn
	step    func(fd uintptr) bool // advance, bound once to spare an allocation for each call
	iov     []unix.Iovec

	signalled bool
	reply     reply
}

// starts passes new threads to a goroutine that belongs to no bubble of testing/synctest. A goroutine
// in an endless system call would stop the clock of its bubble.
var starts = make(chan *task)

func init() {
	go func() {
		for t := range starts {
			go t.run()
		}
	}()
}

// Start starts a thread, which takes three descriptors until Close.
func Start() (*Thread, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	t := &Thread{replies: r, task: &task{pipe: w, replies: w.Fd()}}
	t.step = t.advance
	t.poller, err = r.SyscallConn()
	if err == nil {
		err = r.SetDeadline(time.Time{}) // fails unless the poller has accepted the pipe
	}
	wake := 0
	if err == nil {
		wake, err = unix.Eventfd(0, unix.EFD_CLOEXEC)
	}
	if err != nil {
		return nil, errors.Join(err, r.Close(), w.Close())
	}
	t.task.wake = uintptr(wake)
	starts <- t.task
	return t, nil
}

// WriteSynced writes bufs at off with one pwritev, and then calls fdatasync. It returns how long the
// sync took. The error is ErrIncomplete, or an *os.SyscallError that names the failed call.
func (t *Thread) WriteSynced(fd int, bufs [][]byte, off int64) (time.Duration, error) {
	if len(bufs) > maxVectors {
		return 0, ErrIncomplete
	}
	iov, bytes := t.iov[:0], 0
	for _, b := range bufs {
		v := unix.Iovec{Base: unsafe.SliceData(b)}
		v.SetLen(len(b))
		iov, bytes = append(iov, v), bytes+len(b)
	}
	t.iov = iov // keeps the vectors and the buffers alive, and off the stack
	defer clear(iov)
	r := t.call(request{
		fd:      uintptr(fd),
		vectors: uintptr(unsafe.Pointer(unsafe.SliceData(iov))),
		count:   uintptr(len(iov)),
		bytes:   uintptr(bytes),
		off:     off,
	})
	switch {
	case r.writeErr != 0:
		return 0, os.NewSyscallError("pwritev", r.writeErr)
	case r.written != uintptr(bytes):
		return 0, ErrIncomplete
	case r.syncErr != 0:
		return r.syncTime, os.NewSyscallError("fdatasync", r.syncErr)
	}
	return r.syncTime, nil
}

// Close ends the thread.
func (t *Thread) Close() error {
	t.call(request{stop: true})
	_, err := io.Copy(io.Discard, t.replies) // until the thread has closed its end
	return errors.Join(err, t.replies.Close(), unix.Close(int(t.task.wake)))
}

// call returns when the thread has answered. It cannot give up, because the thread may still be using
// the caller's descriptor and buffers.
func (t *Thread) call(r request) reply {
	t.task.request, t.signalled = r, false
	err := t.poller.Read(t.step)
	if err != nil {
		panic("diskthread: use after Close: " + err.Error())
	}
	return t.reply
}

// advance signals the thread at its first call, and then looks for the reply. The poller is armed
// before the first call, so it cannot miss the reply. Neither raw call can block: the eventfd's counter
// is far from its limit, and the pipe is non-blocking.
func (t *Thread) advance(fd uintptr) (done bool) {
	if !t.signalled {
		t.signalled = true
		one := uint64(1)
		transfer(unix.SYS_WRITE, t.task.wake, unsafe.Pointer(&one), unsafe.Sizeof(one))
		return false
	}
	return transfer(unix.SYS_READ, fd, unsafe.Pointer(&t.reply), unsafe.Sizeof(t.reply))
}
