package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// limitFiles lets the running gateway open so many files more than it has open now, and returns what lifts the limit.
func (g *gatewayProcess) limitFiles(more int) (lift func()) {
	g.t.Helper()
	open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", g.cmd.Process.Pid))
	if err != nil {
		g.t.Fatal(err)
	}
	var before unix.Rlimit
	set := func(limit, old *unix.Rlimit) {
		g.t.Helper()
		if err := unix.Prlimit(g.cmd.Process.Pid, unix.RLIMIT_NOFILE, limit, old); err != nil {
			g.t.Fatal(err)
		}
	}
	set(nil, &before)
	set(&unix.Rlimit{Cur: uint64(len(open) + more), Max: before.Max}, nil)
	return func() { set(&before, nil) }
}

func (g *gatewayProcess) openSockets() (n int) {
	open, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", g.cmd.Process.Pid)) // the pattern is valid
	for _, fd := range open {
		if target, _ := os.Readlink(fd); strings.HasPrefix(target, "socket:") {
			n++
		}
	}
	return n
}

// writer runs the writer until stop is called, which returns how it ended.
func (g *gatewayProcess) writer(h *oracle.History, seed uint64, by ...transport) (acked *atomic.Int64, stop func() error) {
	ctx, cancel := context.WithCancel(g.t.Context())
	acked = new(atomic.Int64)
	done := make(chan error, 1)
	go func() {
		_, err := oracle.Run(ctx, g.opener(crashTarget, 0, by...), oracle.Options{
			History: h, Workers: 8, Sessions: len(by), Seed: seed,
			ZeroShare: 30, UnmapShare: 50, SameShare: 30, FlushShare: 30, ReadShare: 200, FUAShare: 50,
			OnAck: func(uint64) { acked.Add(1) },
		})
		done <- err
	}()
	return acked, func() error {
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			return fmt.Errorf("the writer ended before it was stopped: %w", err)
		}
		return nil
	}
}

// progress waits until the writer got more acknowledgements.
func (g *gatewayProcess) progress(acked *atomic.Int64, more int64) {
	g.t.Helper()
	from := acked.Load()
	g.until("the writer goes on", func() error {
		if n := acked.Load(); n < from+more {
			return fmt.Errorf("%d acknowledged since, and not %d", n-from, more)
		}
		return nil
	})
}

// A gateway that has no file descriptors left goes on serving the sessions that it has, says why it refuses others, and takes them again when there
// are some.
func TestOutOfDescriptors(t *testing.T) {
	t.Parallel()
	_, rng := crashRounds(t, 1)
	g := newGatewayOn(t, "", roomyCache, "--open").start()
	g.run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget)
	h := newHistory(t, rng)
	acked, stop := g.writer(h, rng.Uint64(), overTCP, overISER)
	g.progress(acked, 50)

	g.until("the journal has its last segment", func() error { // the writer could not go on without it
		_, err := os.Stat(filepath.Join(g.data(), "journal", "000007"))
		return err
	})
	sockets := g.openSockets()
	lift := g.limitFiles(8)
	var connections []net.Conn
	defer func() {
		for _, c := range connections {
			c.Close()
		}
	}()
	g.until("the log says what is missing", func() error {
		c, err := net.DialTimeout("tcp", g.portal, 10*time.Second) // it says nothing, and is closed after a while
		if err != nil {
			return err
		}
		connections = append(connections, c)
		text, err := os.ReadFile(g.dir + "/log")
		for _, want := range []string{"connection refused: too many open files", "type=files_used_up"} {
			if err == nil && !strings.Contains(string(text), want) {
				err = fmt.Errorf("%q is not in %s", want, digest(string(text)))
			}
		}
		return err
	})
	g.progress(acked, 200)
	for range 32 { // the API's connections take the reserve too
		c, err := net.Dial("unix", strings.TrimPrefix(g.api(), "unix:"))
		if err != nil {
			t.Fatal(err)
		}
		connections = append(connections, c)
	}
	g.until("no descriptor is left", func() error {
		if text := fileText(t, g.dir+"/log"); !strings.Contains(text, "accept4: too many open files") {
			return fmt.Errorf("log: %s", digest(text))
		}
		return nil
	})
	for _, c := range connections {
		c.Close()
	}
	g.until("the gateway has closed them too", func() error {
		if n := g.openSockets(); n > sockets {
			return fmt.Errorf("%d sockets instead of %d", n, sockets)
		}
		return nil
	})
	lift() // background work may have taken the freed descriptors
	g.until("an initiator logs in", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		s, err := initiator.Dial(ctx, g.options(overTCP, "iqn.2026-11.io.isergate:another", crashTarget))
		if err == nil {
			s.Kill()
		}
		return err
	})
	g.progress(acked, 50)
	if told := g.countEvents("error", "files_used_up"); told != "1" {
		t.Errorf("files_used_up was told %s times", told)
	}
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	g.run("volume", "wait", "crash", "--level", "object", "--timeout", "60s")
	g.stateOf("crash")
	g.verify(h, 0, oracle.KeepAcked)
}

func TestConnectionsLeaveAReserveOfDescriptors(t *testing.T) {
	t.Parallel()
	g := newGateway(t, "--open").start()
	const free = 200
	g.limitFiles(free)
	for range 2 * free {
		c, err := net.Dial("tcp", g.portal)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	g.until("the shortage is logged", func() error {
		text := fileText(t, g.dir+"/log")
		if !strings.Contains(text, "connection refused: too many open files") || !strings.Contains(text, "type=files_used_up") {
			return fmt.Errorf("log: %s", digest(text))
		}
		return nil
	})
	if n := g.openSockets(); n > free-32 {
		t.Fatalf("sockets have taken %d of %d free descriptors", n, free)
	}
	g.run("volume", "create", "v", "--size", "1MiB")
	g.run("volume", "wait", "v", "--level", "object")
}

// A gateway that is stopped and goes on, as a debugger or a frozen virtual machine does it, has lost nothing, and its sessions go on.
func TestStopped(t *testing.T) {
	t.Parallel()
	_, rng := crashRounds(t, 1)
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "crash", "--size", "16MiB", "--ack", "object", "--flush", "object", "--target", crashTarget)
	h := newHistory(t, rng)
	acked, stop := g.writer(h, rng.Uint64(), overTCP, overISER)
	for range 3 {
		g.progress(acked, 20)
		var once sync.Once
		resume := func() { once.Do(func() { _ = g.cmd.Process.Signal(syscall.SIGCONT) }) }
		if err := g.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(time.Duration(rng.IntN(2000))*time.Millisecond, resume)
	}
	g.progress(acked, 20)
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	g.stateOf("crash")
	g.verify(h, 0, oracle.KeepAcked)
}
