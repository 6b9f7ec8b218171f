package e2e

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/blocktrace"
	"github.com/isergate/isergate/objectstore/s3test"
)

// distantStore is an S3 server behind a proxy that delays each request by 30 ms.
type distantStore struct {
	s3test.Server

	mu        sync.Mutex
	downloads []time.Time // when each ranged GET was answered
	setStored time.Time   // when a working set was last stored
}

func newDistantStore(t *testing.T, server *s3test.Server) *distantStore {
	s := &distantStore{Server: *server}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.TrimPrefix(server.Endpoint, "http://")})
	proxy.Transport = &http.Transport{MaxIdleConnsPerHost: 64}
	proxy.ErrorLog = log.New(io.Discard, "", 0) // a killed node abandons its requests
	proxy.ModifyResponse = func(answer *http.Response) error {
		time.Sleep(30 * time.Millisecond)
		s.mu.Lock()
		defer s.mu.Unlock()
		if r := answer.Request; answer.StatusCode == http.StatusPartialContent {
			s.downloads = append(s.downloads, time.Now())
		} else if r.Method == http.MethodPut && answer.StatusCode == http.StatusOK && strings.Contains(r.URL.Path, "/working-sets/") {
			s.setStored = time.Now()
		}
		return nil
	}
	front := httptest.NewServer(proxy)
	t.Cleanup(front.Close)
	s.Endpoint = front.URL
	return s
}

// waits returns the longest chain of slow reads, as blocktrace.Result does. On a busy machine a hit can
// be slow too, so a read counts only if a download arrived during it.
func (s *distantStore) waits(reads []timedRead) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var chainEnd time.Time
	for _, r := range slices.SortedFunc(slices.Values(reads), func(a, b timedRead) int { return a.Ended.Compare(b.Ended) }) {
		during := func(at time.Time) bool { return at.After(r.Began) && at.Before(r.Ended) }
		if r.Ended.Sub(r.Began) >= blocktrace.SlowRead && !r.Began.Before(chainEnd) && slices.ContainsFunc(s.downloads, during) {
			n, chainEnd = n+1, r.Ended
		}
	}
	return n
}

// hasWorkingSet reports whether a working set was stored after nearly all of the reads. An owner does
// not store it again for the last sixteenth of their lines.
func (s *distantStore) hasWorkingSet(reads []timedRead) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	lines := func(reads []timedRead) int { return len(traceOf(reads).Regions(64 << 10)) }
	later := slices.IndexFunc(reads, func(r timedRead) bool { return r.Began.After(s.setStored) })
	return later < 0 || lines(reads[:later]) >= lines(reads)*15/16
}
