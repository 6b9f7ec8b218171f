package network

import (
	"net"
	"syscall"
	"testing"
)

func TestSmallSegmentsLimitBothDirections(t *testing.T) {
	l, err := Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, small := range []bool{false, true} {
		ctx := t.Context()
		if small {
			ctx = WithSmallSegments(ctx)
		}
		near, err := At("").DialContext(ctx, "tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer near.Close()
		far, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer far.Close()
		for _, c := range []net.Conn{near, far} {
			if size := segmentSize(t, c); small != (size <= SmallSegment) {
				t.Errorf("small segments %t: %v sends %d bytes in each", small, c.LocalAddr(), size)
			}
		}
	}
}

func segmentSize(t *testing.T, c net.Conn) (size int) {
	socket, err := c.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	closed := socket.Control(func(fd uintptr) { size, err = syscall.GetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG) })
	if closed != nil || err != nil {
		t.Fatal(closed, err)
	}
	return size
}
