package main

import (
	"encoding/json"
	"net"
	"net/http"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestStatusCheckWaitsForHealth(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	var unhealthy atomic.Int64 // the number of answers that still list a problem
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var reply any = api.Status{State: api.Serving}
		if r.URL.Path == "/v1/problems" {
			if reply = (api.Health{Verdict: api.SeverityOK}); unhealthy.Add(-1) >= 0 {
				reply = api.Health{Verdict: api.SeverityWarning, Problems: []api.Problem{{Code: api.ProblemTooFewCopies, Severity: api.SeverityWarning}}}
			}
		}
		_ = json.NewEncoder(w).Encode(reply)
	})}
	go func() { _ = server.Serve(listener) }()
	defer server.Close()
	s := shell{t: t, api: "unix:" + socket}

	unhealthy.Store(1)
	s.exits(exitFailed, "status --check", "too_few_copies")
	unhealthy.Store(2)
	s.ok("status --check --wait 5min")
	unhealthy.Store(1 << 40)
	s.ok("status --wait 5min")
	s.exits(exitFailed, "status --check --wait 100ms", "too_few_copies")
}
