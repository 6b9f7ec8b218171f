package objectstore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// countedSocket counts the bytes that are written through net.Conn, and the direct writes.
type countedSocket struct {
	net.Conn
	copied, direct atomic.Int64
}

func (c *countedSocket) Write(b []byte) (int, error) {
	c.copied.Add(int64(len(b)))
	return c.Conn.Write(b)
}

type hookedSocket struct {
	syscall.RawConn
	write func(func(uintptr) bool) error
}

func (s hookedSocket) Write(f func(uintptr) bool) error { return s.write(f) }

var schemes = map[string]func(http.Handler) *httptest.Server{"http": httptest.NewServer, "https": httptest.NewTLSServer}

// overBothSchemes runs test with a bucket on a server that h implements. It must use one connection.
func overBothSchemes(t *testing.T, stall time.Duration, h http.HandlerFunc, test func(*testing.T, *s3Bucket, *countedSocket)) {
	for scheme, start := range schemes {
		t.Run(scheme, func(t *testing.T) {
			server := start(h)
			defer server.Close()
			b, counts := openEndpoint(t, server.URL, stall), new(countedSocket)
			if scheme == "https" {
				var untrusted x509.UnknownAuthorityError
				b.transport.TLSClientConfig.RootCAs = x509.NewCertPool()
				if _, err := b.transport.DialTLSContext(t.Context(), "tcp", server.Listener.Addr().String()); !errors.As(err, &untrusted) {
					t.Fatalf("an untrusted certificate: %v", err)
				}
				b.transport.TLSClientConfig.RootCAs.AddCert(server.Certificate())
			}
			dial := b.transport.DialContext
			b.transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
				c, err := dial(ctx, network, address)
				if err != nil {
					return nil, err
				}
				counts.Conn = c
				return &uploadConn{Conn: counts, socket: hookedSocket{write: func(f func(uintptr) bool) error {
					counts.direct.Add(1)
					return c.(*uploadConn).socket.Write(f)
				}}}, nil
			}
			test(t, b, counts)
		})
	}
}

func TestUploadIsSentFromMemoryInLargeWrites(t *testing.T) {
	body := make([]byte, 8<<20+123)
	_, _ = rand.NewChaCha8([32]byte{}).Read(body) // never fails
	overBothSchemes(t, 0, func(_ http.ResponseWriter, r *http.Request) {
		if got, err := io.ReadAll(r.Body); err != nil || !bytes.Equal(got, body) {
			t.Errorf("the store received %d other bytes: %v", len(got), err)
		}
	}, func(t *testing.T, b *s3Bucket, counts *countedSocket) {
		if err := b.PutIfAbsent(t.Context(), "k", body); err != nil {
			t.Fatal(err)
		}
		// 17 writes if the socket always has room; net/http alone takes 256, or 512 with TLS.
		if copied, direct := counts.copied.Load(), counts.direct.Load(); copied > 128<<10 || direct > 128 {
			t.Errorf("%d bytes were copied, and the rest took %d writes", copied, direct)
		}
	})
}

func TestUploadToAFullSocketEnds(t *testing.T) {
	for answer, stall := range map[string]time.Duration{"": 100 * time.Millisecond, "HTTP/1.1 503 Slow Down\r\nContent-Length: 0\r\n\r\n": time.Hour} {
		overBothSchemes(t, stall, func(w http.ResponseWriter, _ *http.Request) {
			if c, _, err := http.NewResponseController(w).Hijack(); err == nil {
				context.AfterFunc(t.Context(), func() { c.Close() })
				_, _ = io.WriteString(c, answer) // the client reports a missing answer
			}
		}, func(t *testing.T, b *s3Bucket, _ *countedSocket) {
			body, want := make([]byte, 16<<20), "503"
			if answer == "" {
				want = "no progress"
			}
			if err := b.PutIfAbsent(t.Context(), "k", body); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %s", err, want)
			}
			clear(body) // for the race detector
		})
	}
}

func TestRevokedMemoryIsNotLent(t *testing.T) {
	u := &watchedUpload{memory: []byte{1}, left: 1}
	u.revoke()
	if n, err := u.lend(io.Discard.Write); n != 0 || err != errRevoked {
		t.Errorf("%d bytes: %v", n, err)
	}
}

func TestPartialWritesAreProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const stall = time.Second
		p := (&watchdog{stall: stall}).watch(t.Context())
		defer p.stop()
		c := &uploadConn{socket: hookedSocket{write: func(f func(uintptr) bool) error {
			time.Sleep(stall / 2)
			f(0)
			return nil
		}}}
		for range sendBytes / leastRate {
			if _, err := c.writeSome(p, func(int) (int, error) { return leastRate, nil }); err != nil {
				t.Fatal(err)
			}
			if p.ctx.Err() != nil {
				t.Fatal("a slow upload counts as stalled")
			}
		}
	})
}

// openEndpoint opens a bucket on a server of the test.
func openEndpoint(t *testing.T, endpoint string, stall time.Duration) *s3Bucket {
	b, err := Open(t.Context(), "s3://bucket?endpoint="+endpoint, Options{
		Credentials: &Credentials{AccessKeyID: "a", SecretAccessKey: "s"}, StallTimeout: stall,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return b.(*s3Bucket)
}

// forwardProxy passes requests and tunnels on to one server, and counts them.
func forwardProxy(to *httptest.Server, requests *atomic.Int64) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1); r.Method != http.MethodConnect {
			to.Config.Handler.ServeHTTP(w, r)
			return
		}
		far, err := net.Dial("tcp", to.Listener.Addr().String())
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer far.Close()
		if near, _, err := http.NewResponseController(w).Hijack(); err == nil { // the client reports a broken tunnel
			defer near.Close()
			go func() { _, _ = io.Copy(near, io.MultiReader(strings.NewReader("HTTP/1.1 200 OK\r\n\r\n"), far)) }()
			_, _ = io.Copy(far, near)
		}
	}
}

func TestUploadThroughAProxy(t *testing.T) {
	body := make([]byte, 2*sendBytes+123)
	_, _ = rand.NewChaCha8([32]byte{}).Read(body) // never fails
	for storeScheme, startStore := range schemes {
		for proxyScheme, startProxy := range schemes {
			t.Run(storeScheme+" through "+proxyScheme, func(t *testing.T) {
				var intact, proxied atomic.Int64
				store := startStore(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
					if got, err := io.ReadAll(r.Body); err == nil && bytes.Equal(got, body) {
						intact.Add(1)
					}
				}))
				defer store.Close()
				proxy := startProxy(forwardProxy(store, &proxied))
				defer proxy.Close()
				b, trusted := openEndpoint(t, store.URL, 0), x509.NewCertPool()
				if c := cmp.Or(store.Certificate(), proxy.Certificate()); c != nil { // both have the same
					trusted.AddCert(c)
				}
				b.transport.TLSClientConfig.RootCAs = trusted
				b.transport.Proxy = func(*http.Request) (*url.URL, error) { return url.Parse(proxy.URL) } // HTTP_PROXY exempts loopback
				err := errors.Join(b.PutIfAbsent(t.Context(), "a", body), b.PutIfAbsent(t.Context(), "b", body))
				if err != nil || intact.Load() != 2 || proxied.Load() == 0 {
					t.Errorf("%d of 2 objects arrived intact, with %d requests to the proxy: %v", intact.Load(), proxied.Load(), err)
				}
			})
		}
	}
}

func TestHungHandshakeTimesOut(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	b := openEndpoint(t, "https://"+silent.Addr().String(), time.Hour)
	if b.transport.TLSHandshakeTimeout <= 0 {
		t.Fatal("handshakes have no timeout by default")
	}
	b.transport.TLSHandshakeTimeout = 10 * time.Millisecond
	if err := b.PutIfAbsent(t.Context(), "k", []byte("x")); !errors.Is(err, ErrUnknown) || errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "TLS handshake") {
		t.Errorf("%v, want a retryable timeout of the handshake", err)
	}
	c, err := silent.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(time.Minute)) // fails only on a closed connection
	if _, err := io.Copy(io.Discard, c); err != nil {
		t.Errorf("the client did not close its connection: %v", err)
	}
}
