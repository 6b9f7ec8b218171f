package nowait

import (
	"io"
	"net"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Socket reads and writes the descriptor of a connection, and waits in the network poller. It
// honours the connection's deadlines. One goroutine at a time may read, and one may write.
type Socket struct {
	raw             syscall.RawConn
	choose          func(p []byte, need int) []byte
	readFn, writeFn func(fd uintptr) bool

	in      []byte
	need    int
	readN   int
	readErr error

	out      []byte // what is left to write
	writeErr error
}

// NewSocket returns nil if the connection has no descriptor, or one that blocks. If choose is not
// nil, it selects the part of the buffer that Read fills. It is called when bytes have arrived,
// because the caller may know by then where they belong.
func NewSocket(nc net.Conn, choose func(p []byte, need int) []byte) *Socket {
	sc, ok := nc.(syscall.Conn)
	if !ok {
		return nil
	}
	raw, err := sc.SyscallConn()
	if err != nil || blocks(raw) {
		return nil
	}
	s := &Socket{raw: raw, choose: choose}
	s.readFn, s.writeFn = s.tryRead, s.tryWrite
	return s
}

func blocks(raw syscall.RawConn) bool {
	var flags int
	var failed error
	err := raw.Control(func(fd uintptr) { flags, failed = unix.FcntlInt(fd, unix.F_GETFL, 0) })
	return err != nil || failed != nil || flags&unix.O_NONBLOCK == 0
}

// Read reads at least one byte into p, which is not empty. It passes need to choose.
func (s *Socket) Read(p []byte, need int) (int, error) {
	s.in, s.need, s.readN, s.readErr = p, need, 0, nil
	if err := s.raw.Read(s.readFn); err != nil {
		return 0, err
	}
	return s.readN, s.readErr
}

// tryRead is false if there is nothing.
func (s *Socket) tryRead(fd uintptr) bool {
	for {
		into := s.in
		if s.choose != nil {
			into = s.choose(into, s.need)
		}
		n, errno := Read(fd, into)
		switch {
		case errno == syscall.EINTR:
			continue
		case errno == syscall.EAGAIN:
			return false
		case errno != 0:
			s.readErr = os.NewSyscallError("read", errno)
		case n == 0:
			s.readErr = io.EOF
		default:
			s.readN = n
		}
		return true
	}
}

// Write implements io.Writer.
func (s *Socket) Write(p []byte) (int, error) {
	s.out, s.writeErr = p, nil
	err := s.raw.Write(s.writeFn)
	n := len(p) - len(s.out)
	s.out = nil
	if err != nil {
		return n, err
	}
	return n, s.writeErr
}

// tryWrite is false if the peer has to read first.
func (s *Socket) tryWrite(fd uintptr) bool {
	for len(s.out) > 0 {
		n, errno := Write(fd, s.out[:min(len(s.out), MaxBytes)])
		switch errno {
		case 0:
			s.out = s.out[n:]
		case syscall.EINTR:
		case syscall.EAGAIN:
			return false
		default:
			s.writeErr = os.NewSyscallError("write", errno)
			return true
		}
	}
	return true
}
