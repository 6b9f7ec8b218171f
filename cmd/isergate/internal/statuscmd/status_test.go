package statuscmd

import (
	"encoding/json"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"unicode/utf8"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
)

func TestMissedRecoveryPointIsShown(t *testing.T) {
	got := contractOf(api.Status{RecoveryPointMissed: []string{"b"}}, []api.Problem{{Code: api.ProblemRecoveryPointMissed, Volumes: []string{"a", "b"}}})
	if want := "MISSED by volumes a and b"; !strings.Contains(got, want) {
		t.Errorf("%q lacks %q", got, want)
	}
}

// Who gets in is told as it is, the demo's target included.
func TestStatusTellsAccess(t *testing.T) {
	for _, c := range []struct {
		s    api.Status
		text string
	}{
		{api.Status{}, "Access by ACL entry\n"},
		{api.Status{Open: true}, "Access open to every initiator\n"},
		{api.Status{OpenTargets: []string{gateway.DemoTarget}}, "Access by ACL entry, but open to every initiator: " + gateway.DemoTarget + "\n"},
	} {
		var out strings.Builder
		printStatus(&out, c.s, api.Health{}, true)
		if text := strings.ReplaceAll(out.String(), "\t", " "); !strings.Contains(text, c.text) {
			t.Errorf("missing %q in\n%s", c.text, text)
		}
	}
}

// A line of the status can be read, however much there is to say, and the events say all of it.
func TestStatusIsShort(t *testing.T) {
	long := strings.Repeat("why it failed in so many words: ", 50)
	s := api.Status{ContractUnmet: strings.Fields(long), Events: []api.Event{{Type: "destage_failing", Text: long}}}
	var out strings.Builder
	printStatus(&out, s, api.Health{Problems: []api.Problem{{Summary: long}}}, true)
	for line := range strings.Lines(out.String()) {
		if n := utf8.RuneCountInString(line); n > 300 || n > 250 && !strings.HasSuffix(line, "…\n") {
			t.Errorf("%d characters: %s", n, line)
		}
	}
	if !strings.HasSuffix(view.EventLine(s.Events[0]), long) {
		t.Error("an event is cut")
	}
	for text, want := range map[string]string{"a b c": "a b c", "äöüäöü": "äöüä…", "one two": "one…"} {
		if got := view.Shorten(text, 5); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestDailyOutputAvoidsEngineTerms(t *testing.T) {
	var out strings.Builder
	printStatus(&out, api.Status{ContractUnmet: []string{"db"}, Events: []api.Event{{Type: "destage_failing"}}}, api.Health{}, false)
	if clitest.EngineTerms.MatchString(out.String()) {
		t.Errorf("a failing volume is described as\n%s", &out)
	}
}

func TestStatusOfAMember(t *testing.T) {
	for cluster, want := range map[string]string{"": "2 standby for other nodes", "cut off": "unknown without quorum"} {
		var out strings.Builder
		printStatus(&out, api.Status{Member: true, Cluster: cluster, VolumeStates: map[string]int{"standby": 2}}, api.Health{}, false)
		if text := out.String(); !strings.Contains(text, want) || strings.Contains(text, "are in the bucket") != (cluster == "") {
			t.Error(text)
		}
	}
}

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
	s := clitest.Shell{T: t, API: "unix:" + socket}

	unhealthy.Store(1)
	s.Exits(clitest.ExitFailed, "status --check", "too_few_copies")
	unhealthy.Store(2)
	s.OK("status --check --wait 5min")
	unhealthy.Store(1 << 40)
	s.OK("status --wait 5min")
	s.Exits(clitest.ExitFailed, "status --check --wait 100ms", "too_few_copies")

	s.Exits(clitest.ExitFailed, "status --ready --wait 5min", "older release")
	readiness.Store(&api.Readiness{Ready: true})
	s.OK("status --ready --wait 5min")
	s.Exits(clitest.ExitFailed, "status --ready --check", "too_few_copies")
	unhealthy.Store(0)
	readiness.Store(&api.Readiness{Pending: []string{"a copy is missing"}})
	s.OK("status --check")
	s.Exits(clitest.ExitFailed, "status --ready --wait 100ms", "not ready: a copy is missing")
}
