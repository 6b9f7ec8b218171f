package iwarp

import (
	"io"
	"net"
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/internal/nowait"
)

// maxIovec is the most pieces of one writev.
const maxIovec = 1024

// system does vectored I/O on the descriptor without waiting in the kernel, so that memory is only touched while the caller's
// locks are held. Reading and writing are used by one goroutine each.
type system struct {
	readFn, writeFn func(fd uintptr) bool

	r       *receiver
	readN   int
	readErr error

	w       *flight
	wait    bool
	writeN  int
	writErr error

	riov, wiov []unix.Iovec

	infoFn func(fd uintptr)
	info   unix.TCPInfo
}

// vector makes the argument of readv and writev of pieces that are not empty.
func vector(iov []unix.Iovec, pieces [][]byte) []unix.Iovec {
	iov = iov[:0]
	for _, b := range pieces {
		v := unix.Iovec{Base: &b[0]}
		v.SetLen(len(b))
		iov = append(iov, v)
	}
	return iov
}

// open returns nil if the descriptor cannot be had.
func (s *system) open(t *net.TCPConn) syscall.RawConn {
	raw, err := t.SyscallConn()
	if err != nil {
		return nil
	}
	s.readFn, s.writeFn, s.infoFn = s.doRead, s.doWrite, s.doInfo
	return raw
}

func (s *system) read(raw syscall.RawConn, r *receiver) error {
	s.r, s.readN, s.readErr = r, 0, nil
	if err := raw.Read(s.readFn); err != nil {
		return err
	}
	if s.readErr != nil {
		return s.readErr
	}
	if s.readN == 0 {
		return io.EOF
	}
	return nil
}

func (s *system) doRead(fd uintptr) bool {
	take(s.r)
	for {
		n, err := s.readv(fd)
		switch err {
		case 0:
			s.readN = n
			return true
		case unix.EINTR:
		case unix.EAGAIN:
			if !s.r.buffered() {
				(*sock)(nil).release(s.r)
			}
			return false
		default:
			s.readErr = os.NewSyscallError("readv", err)
			return true
		}
	}
}

// readv reads into the places of the receiver. A window is looked up, written to and summed up under the lock that invalidation takes.
func (s *system) readv(fd uintptr) (int, syscall.Errno) {
	if direct, window := s.r.direct(); direct && window {
		s.r.tags.mu.Lock()
		defer s.r.tags.mu.Unlock()
	}
	places := s.r.places()
	var n int
	var errno syscall.Errno
	if len(places) == 1 {
		n, errno = nowait.Read(fd, places[0])
	} else {
		s.riov = vector(s.riov, places)
		n, errno = nowait.Readv(fd, s.riov)
		clear(s.riov)
	}
	if errno == 0 {
		s.r.filled(n)
	}
	return n, errno
}

func (s *system) write(raw syscall.RawConn, w *flight, wait bool) (int, error) {
	s.w, s.wait, s.writeN, s.writErr = w, wait, 0, nil
	if err := raw.Write(s.writeFn); err != nil {
		return s.writeN, err
	}
	return s.writeN, s.writErr
}

func (s *system) doWrite(fd uintptr) bool {
	for len(s.w.pending()) > 0 {
		n, err, sound := s.writev(fd)
		if !sound {
			s.writErr = errRevoked
			return true
		}
		switch err {
		case 0:
			s.writeN += n
			s.w.wrote(n)
		case unix.EINTR:
		case unix.EAGAIN:
			return !s.wait
		default:
			s.writErr = os.NewSyscallError("writev", err)
			return true
		}
	}
	return true
}

// writev writes what is pending, what lies in windows only if they are bound, and under the lock that invalidation takes.
func (s *system) writev(fd uintptr) (n int, errno syscall.Errno, sound bool) {
	if len(s.w.refs) > 0 {
		s.w.tags.mu.Lock()
		defer s.w.tags.mu.Unlock()
		if !s.w.sound() {
			return 0, 0, false
		}
	}
	v := s.w.pending()
	if len(v) == 1 {
		n, errno = nowait.Write(fd, v[0])
	} else {
		s.wiov = vector(s.wiov, v[:min(len(v), maxIovec)])
		n, errno = nowait.Writev(fd, s.wiov)
		clear(s.wiov)
	}
	return n, errno, true
}

// segmentSize is asked by who writes, and by start.
func (s *system) segmentSize(raw syscall.RawConn) int {
	s.info.Snd_mss = 0
	raw.Control(s.infoFn)
	return int(s.info.Snd_mss)
}

// doInfo never waits, and the scheduler is not told of it, as of reads and writes.
func (s *system) doInfo(fd uintptr) {
	size := uint32(unsafe.Sizeof(s.info))
	if _, _, err := syscall.RawSyscall6(unix.SYS_GETSOCKOPT, fd, unix.IPPROTO_TCP, unix.TCP_INFO,
		uintptr(unsafe.Pointer(&s.info)), uintptr(unsafe.Pointer(&size)), 0); err != 0 {
		s.info.Snd_mss = 0
	}
}
