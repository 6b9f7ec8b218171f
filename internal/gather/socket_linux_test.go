package gather

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"runtime/trace"
	"syscall"
	"testing"
	"time"
)

func tcpPair(t *testing.T) (near, far *net.TCPConn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dialled, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dialled.Close() })
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { accepted.Close() })
	return dialled.(*net.TCPConn), accepted.(*net.TCPConn)
}

// transfer sends more than the socket buffers hold, and returns the execution trace.
func transfer(t *testing.T, from, to net.Conn) []byte {
	t.Helper()
	want, got := make([]byte, 8<<20), make([]byte, 8<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want) // never fails
	var events bytes.Buffer
	if err := trace.Start(&events); err != nil {
		t.Skip(err)
	}
	sent := make(chan error)
	go func() {
		_, err := from.Write(want)
		sent <- err
	}()
	_, err := io.ReadFull(to, got)
	err = errors.Join(err, <-sent)
	trace.Stop()
	if err != nil || !bytes.Equal(got, want) {
		t.Fatalf("other bytes arrived: %v", err)
	}
	return events.Bytes()
}

// The trace has the stack of each system call that the scheduler is told of. Those wake its monitor.
func TestSocketCallsBypassTheScheduler(t *testing.T) {
	near, far := tcpPair(t)
	plain, gathered := transfer(t, near, far), transfer(t, New(near), New(far))
	for _, call := range []string{"internal/poll.(*FD).Read", "internal/poll.(*FD).Write"} {
		if !bytes.Contains(plain, []byte(call)) {
			t.Errorf("the trace of package net lacks %s", call)
		}
		if bytes.Contains(gathered, []byte(call)) {
			t.Errorf("Conn calls %s", call)
		}
	}
}

func TestBlockingSocketGetsOrdinaryCalls(t *testing.T) {
	near, _ := tcpPair(t)
	raw, err := near.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	closed := raw.Control(func(fd uintptr) { err = syscall.SetNonblock(int(fd), false) })
	if err := errors.Join(closed, err); err != nil {
		t.Fatal(err)
	}
	if New(near).socket != nil {
		t.Error("a socket that blocks would get raw calls")
	}
}

func TestSocketErrorsAreThoseOfPackageNet(t *testing.T) {
	p := make([]byte, 1)
	for name, prepare := range map[string]func(near, far *net.TCPConn) error{
		"deadline": func(near, _ *net.TCPConn) error { return near.SetDeadline(time.Unix(1, 0)) },
		"closed":   func(near, _ *net.TCPConn) error { return near.Close() },
		"ended":    func(_, far *net.TCPConn) error { return far.Close() },
		"reset":    func(_, far *net.TCPConn) error { return errors.Join(far.SetLinger(0), far.Close()) },
	} {
		want := map[string]error{"deadline": os.ErrDeadlineExceeded, "closed": net.ErrClosed, "ended": io.EOF, "reset": syscall.ECONNRESET}[name]
		near, far := tcpPair(t)
		c := New(near)
		if err := prepare(near, far); err != nil {
			t.Fatal(err)
		}
		_, err := c.Read(p)
		op, described := err.(*net.OpError)
		described = described && op.Op == "read" && op.Timeout() == (name == "deadline")
		if !errors.Is(err, want) || described == (want == io.EOF) {
			t.Errorf("%s: got %v, want %v", name, err, want)
		}
	}
}
