//go:build !race

package objectstore

import (
	"bytes"
	"net"
	"runtime/trace"
	"testing"
	"time"
)

// The trace has the stack of each system call that the scheduler is told of. Those wake its monitor.
// Race builds make such calls on purpose.
func TestUploadBypassesTheScheduler(t *testing.T) {
	store, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	b := openEndpoint(t, "http://"+store.Addr().String(), 0)
	c, err := b.transport.DialContext(t.Context(), "tcp", store.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	p := (&watchdog{stall: time.Hour}).watch(t.Context())
	defer p.stop()
	u := &watchedUpload{p: p, memory: make([]byte, 1024), left: 1024}

	var events bytes.Buffer
	if err := trace.Start(&events); err != nil {
		t.Skip(err)
	}
	err = c.(*uploadConn).send(u)
	trace.Stop()
	if err != nil || u.left != 0 {
		t.Fatalf("%d bytes are left: %v", u.left, err)
	}
	inTrace := func(function string) bool { return bytes.Contains(events.Bytes(), []byte(function)) }
	if inTrace("(*watchedUpload).lend") && inTrace("syscall.Write") {
		t.Error("the body was sent with an ordinary system call")
	}
}
