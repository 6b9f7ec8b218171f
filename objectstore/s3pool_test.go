package objectstore

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// forgetfulStore is a server behind a router that can forget its connections.
type forgetfulStore struct {
	*httptest.Server
	conns sync.Map // of *net.TCPConn
}

type trackingListener struct {
	net.Listener
	conns *sync.Map
}

func (l trackingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil {
		l.conns.Store(c, nil)
		_ = c.(*net.TCPConn).SetKeepAlive(false) // fails only on a closed connection
	}
	return c, err
}

// forget makes the open sockets discard every packet, which needs no privilege.
func (s *forgetfulStore) forget(t *testing.T) {
	for c := range s.conns.Range {
		socket, _ := c.(*net.TCPConn).SyscallConn()
		_ = socket.Control(func(fd uintptr) { // it may be closed
			// The client would hear retransmissions, so wait until it has acknowledged everything.
			for queued := 1; queued > 0; time.Sleep(time.Millisecond) {
				queued, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) // 0 on an error
			}
			if err := unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MINTTL, 255); err != nil {
				t.Error(err)
			}
		})
	}
}

// withIdleConnections returns a bucket that has several idle connections to a TLS server.
func withIdleConnections(t *testing.T, h func(*forgetfulStore, http.ResponseWriter, *http.Request)) (*s3Bucket, *forgetfulStore) {
	const idle = 4
	var arrived, done sync.WaitGroup
	arrived.Add(idle)
	s := new(forgetfulStore)
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/bucket/warm" {
			arrived.Done()
			arrived.Wait()
		} else if r.URL.Path != "/bucket/retry" {
			h(s, w, r)
		}
	}))
	s.Listener = trackingListener{s.Listener, &s.conns}
	s.StartTLS()
	t.Cleanup(s.Close)
	b := openEndpoint(t, s.URL, time.Minute)
	b.transport.TLSClientConfig.RootCAs = s.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	for range idle {
		done.Go(func() {
			if err := b.PutIfAbsent(t.Context(), "warm", nil); err != nil {
				t.Error(err)
			}
		})
	}
	done.Wait()
	return b, s
}

// The cases wait for the kernel's timers, so they run side by side.
func TestDeadAndSlowConnections(t *testing.T) {
	t.Parallel()
	var cases sync.WaitGroup
	defer cases.Wait()
	run := func(name string, h func(*forgetfulStore, http.ResponseWriter, *http.Request), first func(*testing.T, *s3Bucket, *forgetfulStore)) {
		cases.Go(func() {
			t.Run(name, func(t *testing.T) {
				b, s := withIdleConnections(t, h)
				first(t, b, s)
				if err := b.PutIfAbsent(t.Context(), "retry", []byte("x")); err != nil {
					t.Errorf("the next request: %v", err)
				}
			})
		})
	}
	run("forgotten while idle", nil, func(t *testing.T, b *s3Bucket, s *forgetfulStore) {
		s.forget(t)
		if err := b.PutIfAbsent(t.Context(), "k", []byte("x")); !errors.Is(err, errSilent) || !errors.Is(err, ErrUnknown) {
			t.Errorf("%v, want a dead connection and an unknown outcome", err)
		}
	})
	downloadEnded := make(chan struct{})
	run("forgotten during a download", func(s *forgetfulStore, w http.ResponseWriter, _ *http.Request) {
		_ = http.NewResponseController(w).Flush() // the client reports a failure
		s.forget(t)
		<-downloadEnded
	}, func(t *testing.T, b *s3Bucket, _ *forgetfulStore) {
		defer close(downloadEnded)
		if _, err := b.Get(t.Context(), "k", 10); !errors.Is(err, errSilent) || Classify(err) != ClassTransient {
			t.Errorf("%v, want a dead connection", err)
		}
	})
	run("one reset and the others forgotten", func(s *forgetfulStore, _ http.ResponseWriter, _ *http.Request) {
		s.forget(t)
		panic(http.ErrAbortHandler)
	}, func(t *testing.T, b *s3Bucket, _ *forgetfulStore) {
		if err := b.PutIfAbsent(t.Context(), "k", nil); !errors.Is(err, ErrUnknown) {
			t.Errorf("%v, want an unknown outcome", err)
		}
	})
	for name, size := range map[string]int{"slow response": 1, "closed receive window": 8 << 20} {
		run(name, func(_ *forgetfulStore, _ http.ResponseWriter, r *http.Request) {
			time.Sleep(minSilence + 2*checkEvery)
			_, _ = io.Copy(io.Discard, r.Body) // the client reports a failure
		}, func(t *testing.T, b *s3Bucket, _ *forgetfulStore) {
			if err := b.PutIfAbsent(t.Context(), "k", make([]byte, size)); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestCanceledRequestKeepsIdleConnections(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	b, _ := withIdleConnections(t, func(_ *forgetfulStore, _ http.ResponseWriter, r *http.Request) {
		cancel(errors.New("the hedge has won"))
		<-r.Context().Done()
	})
	if _, err := b.Get(ctx, "k", 1); err == nil {
		t.Fatal("a canceled request succeeded")
	}
	b.transport.dialer.lookup = resolveTo("")
	if err := b.PutIfAbsent(t.Context(), "retry", nil); err != nil {
		t.Errorf("the next request needed a new connection: %v", err)
	}
}

func TestRetryGoesToAnotherAddress(t *testing.T) {
	for name, broken := range map[string]http.HandlerFunc{
		"reset":        func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"server error": func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "no backend", http.StatusBadGateway) },
	} {
		bad, good := httptest.NewServer(broken), httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		defer bad.Close()
		defer good.Close()
		b := openEndpoint(t, bad.URL, 0)
		var retrying atomic.Bool
		b.transport.dialer.lookup = resolveTo("127.0.0.1 127.0.0.2")
		b.transport.dialer.connect = func(_ context.Context, network, address string) (net.Conn, error) {
			// Only one address connects at a time, so that the machine's speed cannot pick the winner.
			switch isBad := address == bad.Listener.Addr().String(); {
			case isBad == retrying.Load():
				return nil, unix.ECONNREFUSED
			case isBad:
				return net.Dial(network, address)
			}
			return net.Dial(network, good.Listener.Addr().String())
		}
		if err := b.PutIfAbsent(t.Context(), "k", nil); err == nil || b.transport.dialer.failed[bad.Listener.Addr().String()].IsZero() {
			t.Errorf("%s: the address is not avoided after %v", name, err)
		}
		retrying.Store(true)
		if err := b.PutIfAbsent(t.Context(), "k", nil); err != nil {
			t.Errorf("%s: the retry: %v", name, err)
		}
	}
}

func TestSocketStateDead(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		state socketState
		age   time.Duration
		dead  bool
	}{
		"forgotten":                  {socketState{4, 25 * s, s / 20, 0}, 5 * s, true},
		"idle time does not count":   {socketState{3, 25 * s, 0, 0}, 2 * s, false},
		"one lost window probe":      {socketState{1, 20 * s, 0, 0}, 25 * s, false},
		"long queue in the uplink":   {socketState{8, 9 * s, 3 * s, 0}, 9 * s, false},
		"losses late in a long PUT":  {socketState{5, 20 * s, s / 20, 0}, 80 * s, false},
		"forgotten during a request": {socketState{5, 7 * s, s / 20, 0}, 10 * s, true},
	} {
		if got := c.state.dead(c.age); got != c.dead {
			t.Errorf("%s: dead is %v", name, got)
		}
	}
}
