package host

import (
	"net"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestStartingRepeatsUntilDone(t *testing.T) {
	path := filepath.Join(t.TempDir(), "n")
	manager, err := net.ListenPacket("unixgram", path)
	if err != nil {
		t.Fatal(err)
	}
	defer Supervisor{socket: path, Watchdog: 3 * time.Millisecond}.Starting()()
	defer manager.Close()
	_ = manager.SetReadDeadline(time.Now().Add(time.Minute))
	for range 3 {
		b := make([]byte, 256)
		if n, _, err := manager.ReadFrom(b); err != nil || string(b[:n]) != "EXTEND_TIMEOUT_USEC=60000000\nWATCHDOG=1" {
			t.Fatalf("%q, %v", b[:n], err)
		}
	}
}

func TestReadyIsRepeatedUntilDelivered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "n")
		done := make(chan struct{})
		go func() {
			defer close(done)
			Supervisor{socket: path}.RetryReady(t.Context())
		}()
		time.Sleep(time.Minute + notifyTimeout/2)
		manager, err := net.ListenPacket("unixgram", path)
		if err != nil {
			t.Fatal(err)
		}
		defer manager.Close()
		<-done
		b := make([]byte, 256)
		if n, _, err := manager.ReadFrom(b); err != nil || string(b[:n]) != "READY=1" {
			t.Fatalf("%q, %v", b[:n], err)
		}
	})
}
