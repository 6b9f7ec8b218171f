package objectstore

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime/trace"
	"testing"
)

// The trace has the stack of each system call that the scheduler is told of. Those wake its monitor.
func TestUploadBypassesTheScheduler(t *testing.T) {
	store := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // the client reports a broken request
	}))
	defer store.Close()
	b := openEndpoint(t, store.URL, 0)
	var events bytes.Buffer
	if err := trace.Start(&events); err != nil {
		t.Skip(err)
	}
	err := b.PutIfAbsent(t.Context(), "k", make([]byte, 2*sendBytes))
	trace.Stop()
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(events.Bytes(), []byte("(*watchedUpload).lend")) {
		t.Error("the body was sent with ordinary system calls")
	}
}
