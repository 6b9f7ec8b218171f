package diskthread

import (
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// This file runs between entersyscallblock and exitsyscall, without a processor and beside the garbage
// collector. Such code must not grow its stack, allocate, store a pointer or call the race detector.
// So every function is nosplit and norace, calls only others of that kind, and handles only integers.
//
// A race build stays in the scheduler and makes ordinary system calls, because its coverage counters
// call the race detector even in a norace function.

// The runtime keeps these three for outside callers: see go.dev/issue/67401.

//go:linkname entersyscallblock runtime.entersyscallblock
func entersyscallblock()

//go:linkname exitsyscall runtime.exitsyscall
func exitsyscall()

//go:linkname nanotime runtime.nanotime
func nanotime() int64

// task is the thread's side of a Thread. The eventfd and the pipe order all access to request.
type task struct {
	wake    uintptr // an eventfd, signalled once for each request
	replies uintptr // the descriptor of pipe
	pipe    *os.File
	request request
}

type request struct {
	stop               bool
	fd, vectors, count uintptr // the arguments of pwritev
	bytes              uintptr
	off                int64
}

type reply struct {
	written           uintptr
	writeErr, syncErr syscall.Errno
	syncTime          time.Duration
}

func (t *task) run() {
	if race {
		t.serve()
	} else {
		t.leaveScheduler()
	}
	_ = t.pipe.Close() // nothing is buffered in a pipe's descriptor
}

// leaveScheduler does nothing else, because the collector scans this frame while serve runs.
//
//go:nosplit
//go:norace
//go:noinline
func (t *task) leaveScheduler() {
	entersyscallblock()
	t.serve()
	exitsyscall()
}

//go:nosplit
//go:norace
//go:noinline
func (t *task) serve() {
	for stop := false; !stop; {
		var signals uint64
		if !transfer(unix.SYS_READ, t.wake, unsafe.Pointer(&signals), unsafe.Sizeof(signals)) {
			continue
		}
		var r reply
		stop = t.request.stop
		if !stop {
			t.request.execute(&r)
		}
		for !transfer(unix.SYS_WRITE, t.replies, unsafe.Pointer(&r), unsafe.Sizeof(r)) {
			// The kernel lacked a page for the pipe.
		}
	}
}

//go:nosplit
//go:norace
func (q *request) execute(r *reply) {
	const longBits = 32 << (^uintptr(0) >> 63)
	low, high := uintptr(q.off), uintptr(uint64(q.off)>>(longBits-1)>>1)
	for r.writeErr = unix.EINTR; r.writeErr == unix.EINTR; {
		r.written, r.writeErr = systemCall(unix.SYS_PWRITEV, q.fd, q.vectors, q.count, low, high)
	}
	if r.writeErr != 0 || r.written != q.bytes {
		return
	}
	began := nanotime()
	for r.syncErr = unix.EINTR; r.syncErr == unix.EINTR; {
		_, r.syncErr = systemCall(unix.SYS_FDATASYNC, q.fd, 0, 0, 0, 0)
	}
	r.syncTime = time.Duration(nanotime() - began)
}

// transfer reads or writes one message, which an eventfd or a pipe moves whole or not at all.
//
//go:nosplit
//go:norace
func transfer(call, fd uintptr, message unsafe.Pointer, size uintptr) (done bool) {
	for {
		_, errno := systemCall(call, fd, uintptr(message), size, 0, 0)
		if errno != unix.EINTR {
			return errno == 0
		}
	}
}

//go:nosplit
//go:norace
func systemCall(call, a, b, c, d, e uintptr) (result uintptr, errno syscall.Errno) {
	if race {
		result, _, errno = syscall.Syscall6(call, a, b, c, d, e, 0)
	} else {
		result, _, errno = syscall.RawSyscall6(call, a, b, c, d, e, 0)
	}
	return result, errno
}
