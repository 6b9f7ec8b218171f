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
	var readiness atomic.Pointer[api.Readiness]
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var reply any = api.Status{State: api.Serving}
		if r.URL.Path == "/v1/problems" {
			h := api.Health{Verdict: api.SeverityOK, Readiness: readiness.Load()}
			if unhealthy.Add(-1) >= 0 {
				h.Verdict, h.Problems = api.SeverityWarning, []api.Problem{{Code: api.ProblemTooFewCopies, Severity: api.SeverityWarning}}
			}
			reply = h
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

	s.exits(exitFailed, "status --ready --wait 5min", "older release")
	readiness.Store(&api.Readiness{Ready: true})
	s.ok("status --ready --wait 5min")
	s.exits(exitFailed, "status --ready --check", "too_few_copies")
	unhealthy.Store(0)
	readiness.Store(&api.Readiness{Pending: []string{"a copy is missing"}})
	s.ok("status --check")
	s.exits(exitFailed, "status --ready --wait 100ms", "not ready: a copy is missing")
}
