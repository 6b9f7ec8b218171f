package portmap

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"
)

// ask repeats a request until it is answered. The test's own timeout ends a wait in vain.
func ask(t *testing.T, address string) {
	t.Helper()
	c, err := net.Dial("udp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	reply := make([]byte, 100)
	for {
		c.SetDeadline(time.Now().Add(10 * time.Millisecond))
		c.Write(request[:47])
		c.Write(request)
		n, err := c.Read(reply)
		if err != nil {
			time.Sleep(time.Millisecond)
			continue
		}
		if !bytes.Equal(reply[:n], accepted) {
			t.Fatalf("the answer is %x, want %x", reply[:n], accepted)
		}
		return
	}
}

// The port is taken at first, then free, and at last wanted by the machine's daemon.
func TestResponderGivesWayToTheDaemon(t *testing.T) {
	daemon, err := net.ListenPacket("udp", "127.0.39.35:0")
	if err != nil {
		t.Fatal(err)
	}
	address := daemon.LocalAddr().String()
	var wanted atomic.Bool
	reviews := make(chan struct{})
	yield := func() bool {
		select {
		case reviews <- struct{}{}:
		default:
		}
		return wanted.Load()
	}
	ctx, cancel := context.WithCancel(t.Context())
	var responder sync.WaitGroup
	defer responder.Wait()
	defer cancel()
	responder.Go(func() { serve(ctx, address, slog.New(slog.DiscardHandler), yield, time.Millisecond) })
	<-reviews
	<-reviews
	daemon.Close()
	ask(t, address)

	wanted.Store(true)
	<-reviews
	<-reviews
	daemon, err = net.ListenPacket("udp", address)
	if err != nil {
		t.Fatalf("the daemon cannot have its port: %v", err)
	}
	daemon.Close()
}

func TestPortalsShareThePort(t *testing.T) {
	config, address := net.ListenConfig{Control: sharePort}, "127.0.39.36:0"
	for range 2 {
		c, err := config.ListenPacket(t.Context(), "udp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		address = c.LocalAddr().String()
	}
}

func TestDaemonNeedsItsProgramAndAnAdapter(t *testing.T) {
	for _, c := range []struct {
		program, driver string
		want            bool
	}{
		{"iwpmd", "cxgb4", true}, {"iwpmd", "i40e", true}, {"iwpmd", "mlx5_core", false}, {"other", "cxgb4", false},
	} {
		root := fstest.MapFS{
			"usr/sbin/" + c.program:                   {},
			"sys/class/infiniband/dev0/device/uevent": {Data: []byte("DRIVER=" + c.driver + "\nPCI_CLASS=20000\n")},
		}
		if hasDaemon(root) != c.want {
			t.Errorf("with %s and %s, the daemon is expected: %t, want %t", c.program, c.driver, !c.want, c.want)
		}
	}
}
