package objectstore

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/internal/transfer"
)

type wireFunc func(*http.Request) (*http.Response, error)

func (f wireFunc) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

func defaultWatchdog(next http.RoundTripper) *watchdog {
	var o Options
	o.EnsureDefaults()
	return &watchdog{next: next, stall: o.StallTimeout, header: o.ResponseHeaderTimeout}
}

// exchange sends a request, and reads the whole answer.
func exchange(w *watchdog, req *http.Request) error {
	resp, err := w.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, err = io.CopyBuffer(struct{ io.Writer }{io.Discard}, resp.Body, make([]byte, 64<<10))
	return err
}

func TestTransfersThatShareAThinLinkAreNotCut(t *testing.T) {
	step := func(bytes int) slowWire {
		return slowWire{upload: 5 * time.Second, download: 5 * time.Second, bytes: bytes}
	}
	for name, c := range map[string]struct {
		first, others slowWire
		cut           int64
	}{
		"32 at 2 KiB/s":                 {step(10 << 10), step(10 << 10), 0},
		"one with a quarter of a share": {step(2560), step(10 << 10), 0},
		"one that trickles":             {step(512), step(10 << 10), 1},
		"one that has stalled":          {slowWire{upload: time.Hour, download: time.Hour, bytes: 1}, step(10 << 10), 1},
		"all trickle":                   {step(256), step(256), 32},
	} {
		for _, size := range []int{0, 200 << 10} {
			synctest.Test(t, func(t *testing.T) {
				w := defaultWatchdog(wireFunc(func(req *http.Request) (*http.Response, error) {
					if req.URL.Path == "/first" {
						return c.first.RoundTrip(req)
					}
					return c.others.RoundTrip(req)
				}))
				var requests sync.WaitGroup
				var cut atomic.Int64
				for i := range 32 {
					path, bytesUp := "/other", size
					if i == 0 {
						path, bytesUp = "/first", size/4
					}
					requests.Go(func() {
						req, _ := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://store.test"+path, bytes.NewReader(make([]byte, bytesUp))) // it is valid
						if exchange(w, req) != nil {
							cut.Add(1)
						}
					})
				}
				requests.Wait()
				if cut.Load() != c.cut || w.requests.Load() != 0 {
					t.Errorf("%s, %d bytes up: %d were cut, want %d; %d still count", name, size, cut.Load(), c.cut, w.requests.Load())
				}
			})
		}
	}
}

// The socket takes the whole body at once, and needs five minutes to send it. The store never answers.
func TestAnswerIsAwaitedFromTheLastAcknowledgement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := defaultWatchdog(wireFunc(func(req *http.Request) (*http.Response, error) {
			ctx := req.Context()
			_, _ = io.Copy(io.Discard, req.Body) // it is in memory
			httptrace.ContextClientTrace(ctx).WroteRequest(httptrace.WroteRequestInfo{})
			for i := 0; i < 300 && ctx.Err() == nil; i++ {
				time.Sleep(checkEvery)
				progressOf(ctx).acknowledge(3 << 10)
			}
			<-ctx.Done()
			return nil, ctx.Err()
		}))
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://store.test/", bytes.NewReader(make([]byte, 900<<10))) // it is valid
		began := time.Now()
		err := exchange(w, req)
		var network net.Error
		if took := time.Since(began); took != 6*time.Minute || !errors.As(err, &network) || !network.Timeout() {
			t.Errorf("after %s: %v", took, err)
		}
	})
}

func TestDownloadsReportTheirProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		watch := transfer.WithTimeout(t.Context(), 10*time.Second)
		defer watch.Stop()
		req, _ := http.NewRequestWithContext(watch, http.MethodGet, "http://store.test/", nil) // it is valid
		if err := exchange(defaultWatchdog(slowWire{download: time.Second, bytes: 8 << 10}), req); err != nil {
			t.Error(err)
		}
	})
}

// The store reads until the client has seen acknowledgements, which it looks for once a second.
func TestSocketReportsAcknowledgements(t *testing.T) {
	t.Parallel()
	var watched atomic.Pointer[progress]
	var seen atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		for p := watched.Load(); !seen.Load(); time.Sleep(20 * time.Millisecond) {
			if _, err := io.CopyN(io.Discard, r.Body, 32<<10); err != nil {
				return
			}
			p.mu.Lock()
			seen.Store(p.acked > 0)
			p.mu.Unlock()
		}
		_, _ = io.Copy(io.Discard, r.Body) // the client reports a failure
	}))
	defer server.Close()
	b := openEndpoint(t, server.URL, 0)
	w := &watchdog{stall: 24 * time.Hour, header: time.Hour, next: wireFunc(func(req *http.Request) (*http.Response, error) {
		watched.Store(progressOf(req.Context()))
		return b.transport.RoundTrip(req)
	})}
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodPut, server.URL, bytes.NewReader(make([]byte, 32<<20))) // it is valid
	if err := exchange(w, req); err != nil || !seen.Load() {
		t.Errorf("acknowledgements seen: %v; %v", seen.Load(), err)
	}
}
