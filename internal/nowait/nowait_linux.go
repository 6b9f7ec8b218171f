package nowait

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Read is read(2). b is not empty.
func Read(fd uintptr, b []byte) (int, syscall.Errno) {
	n, _, errno := syscall.RawSyscall(unix.SYS_READ, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	acquire(fd)
	return count(n, errno)
}

// Readv is readv(2). v is not empty.
func Readv(fd uintptr, v []unix.Iovec) (int, syscall.Errno) {
	n, _, errno := syscall.RawSyscall(unix.SYS_READV, fd, uintptr(unsafe.Pointer(&v[0])), uintptr(len(v)))
	acquire(fd)
	return count(n, errno)
}

// Write is write(2). b is not empty.
func Write(fd uintptr, b []byte) (int, syscall.Errno) {
	release(fd)
	n, _, errno := syscall.RawSyscall(unix.SYS_WRITE, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	return count(n, errno)
}

// Writev is writev(2). v is not empty.
func Writev(fd uintptr, v []unix.Iovec) (int, syscall.Errno) {
	release(fd)
	n, _, errno := syscall.RawSyscall(unix.SYS_WRITEV, fd, uintptr(unsafe.Pointer(&v[0])), uintptr(len(v)))
	return count(n, errno)
}

// Queued returns the bytes in a queue of a socket. The request is unix.SIOCINQ or unix.SIOCOUTQ.
func Queued(fd uintptr, request uint) (int, syscall.Errno) {
	var n int32
	_, _, errno := syscall.RawSyscall(unix.SYS_IOCTL, fd, uintptr(request), uintptr(unsafe.Pointer(&n)))
	return count(uintptr(n), errno)
}

func count(n uintptr, errno syscall.Errno) (int, syscall.Errno) {
	if errno != 0 {
		return 0, errno
	}
	return int(n), 0
}
