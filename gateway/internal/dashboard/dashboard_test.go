package dashboard

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
)

type fixture struct {
	*Server
	t      *testing.T
	tokens map[string]api.Role
	cert   *x509.Certificate
	log    bytes.Buffer // with the audit entries

	overBudget error
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, tokens: map[string]api.Role{"admin-secret": api.RoleAdmin, "viewer-secret": api.RoleViewer}}
	f.Server = New(Options{
		// A nil client has every route, and panics if a request gets through to it.
		API:         api.Options{Service: (*api.Client)(nil), Audit: f, Logger: slog.New(slog.NewTextHandler(&f.log, nil))},
		Addr:        &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8080},
		Certificate: func() *x509.Certificate { return f.cert },
		Principal: func(token string) (api.Principal, bool) {
			role, ok := f.tokens[token]
			if token == "scoped-secret" {
				return api.Principal{Name: "k8s", Role: api.RoleOperator, Scope: api.Scope{Prefix: "k8s-"}}, true
			}
			return api.Principal{Name: "ops", Role: role}, ok
		},
	})
	return f
}

func (f *fixture) Record(e api.AuditEntry) { fmt.Fprintf(&f.log, "%+v\n", e) }

func (f *fixture) Admit(api.Principal) error { return f.overBudget }

// expect sends "METHOD PATH [BODY]" with headers of the form "Name: value".
func (f *fixture) expect(status int, request string, headers ...string) *httptest.ResponseRecorder {
	f.t.Helper()
	parts := strings.SplitN(request+" ", " ", 3)
	r, w := httptest.NewRequest(parts[0], "http://127.0.0.1:8080"+parts[1], strings.NewReader(parts[2])), httptest.NewRecorder()
	for _, header := range headers {
		if name, value, _ := strings.Cut(header, ": "); name == "Host" {
			r.Host = value
		} else {
			r.Header.Set(name, value)
		}
	}
	f.ServeHTTP(w, r)
	if w.Code != status {
		f.t.Errorf("%.80s %q: status %d, want %d: %.200s", request, headers, w.Code, status, w.Body)
	}
	return w
}

// logIn returns the header that presents the new session.
func (f *fixture) logIn(status int, field, secret string) string {
	f.t.Helper()
	var session struct{ ID string }
	reply := f.expect(status, fmt.Sprintf("POST /login {%q:%q}", field, secret)).Body.String()
	if err := json.Unmarshal([]byte(reply), &session); err != nil {
		f.t.Fatal(err)
	}
	if secret != "" && strings.Contains(reply+f.log.String(), secret) {
		f.t.Errorf("the secret is in the reply or the log: %s%s", reply, &f.log)
	}
	return "Isergate-Session: " + session.ID
}

func TestEveryRouteIsGuarded(t *testing.T) {
	f := newFixture(t)
	admin, viewer := f.logIn(200, "token", "admin-secret"), f.logIn(200, "token", "viewer-secret")
	for _, route := range api.Routes() {
		request := route.Method + " " + route.Path
		f.expect(401, request)
		f.expect(403, request, admin, "Host: other.example:8080")
		f.expect(403, request, admin, "Sec-Fetch-Site: cross-site")
		f.expect(403, request, admin, "Sec-Fetch-Site: same-site") // another port
		if route.Method != http.MethodGet {
			f.expect(403, request, admin, "Origin: http://127.0.0.1:9090")
			f.expect(403, request, viewer)
		}
	}
	f.expect(403, `POST /login {"token":"admin-secret"}`, "Origin: http://other.example")
	f.expect(403, "POST /logout", admin, "Origin: null")
	f.expect(404, "POST /dashboard/link", admin)
	f.expect(200, "GET /v1/whoami", admin, "Sec-Fetch-Site: same-origin")
	if got := f.expect(200, "GET /", "Sec-Fetch-Site: cross-site").Header().Get("Content-Security-Policy"); got != contentPolicy {
		t.Errorf("content security policy %q", got)
	}
}

// Nothing that would be recorded runs once the audit log refuses a token.
func TestAuditBudgetRefusesRequests(t *testing.T) {
	f := newFixture(t)
	admin := f.logIn(200, "token", "admin-secret")
	f.overBudget = api.Errorf(api.CodeUnavailable, "too many requests")
	f.logIn(503, "token", "viewer-secret")
	for _, route := range api.Routes() {
		if route.Method != http.MethodGet || route.ID == "exportImage" || route.ID == "readChunk" {
			f.expect(503, route.Method+" "+route.Path, admin)
		}
	}
	f.expect(200, "GET /v1/whoami", admin)
}

func TestSessionHeader(t *testing.T) {
	f := newFixture(t)
	const basic = "Authorization: Basic dXNlcjp3b3Jk"
	session := f.logIn(200, "token", "admin-secret")
	f.expect(200, "GET /v1/whoami", strings.Replace(session, "Isergate-Session:", "Authorization: Bearer", 1))
	f.expect(401, "GET /v1/whoami", basic)
	f.expect(200, "GET /v1/whoami", basic, session)
	f.expect(200, "POST /logout", basic, session)
	f.expect(401, "GET /v1/whoami", basic, session)
}

// busyFleet has 1,000 volumes, whose load differs in every overview.
type busyFleet struct {
	*api.Client
	rng *rand.Rand
}

func (b busyFleet) Overview(context.Context) (api.Overview, error) {
	var o api.Overview
	for i := range 1000 {
		o.Volumes = append(o.Volumes, api.VolumeSummary{
			Name: fmt.Sprint("volume-", i), UUID: uuid.NewMD5(uuid.Nil, fmt.Append(nil, i)).String(), State: "available",
			Policy: api.Policy{Ack: "quorum", Flush: "quorum", OnUnmet: "block"}, DirtyBytes: b.rng.Int64N(1 << 30), RPOSeconds: b.rng.Float64(),
			Load: api.Load{WriteIOPS: b.rng.Float32(), WriteBytesPerSecond: b.rng.Float32(), LatencySeconds: b.rng.Float32()},
		})
	}
	return o, nil
}

func TestStreamOfBusyFleetIsCompressed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.opt.API.Service = busyFleet{rng: rand.New(rand.NewPCG(1, 1))}
		f.Server = New(f.opt)
		session := f.logIn(200, "token", "viewer-secret")
		const seconds = 5
		ctx, cancel := context.WithTimeout(t.Context(), seconds*time.Second)
		defer cancel()
		r, w := httptest.NewRequestWithContext(ctx, "GET", "http://localhost/v1/overview/stream", nil), httptest.NewRecorder()
		r.Header.Set("Isergate-Session", strings.TrimPrefix(session, "Isergate-Session: "))
		r.Header.Set("Accept-Encoding", "gzip")
		f.ServeHTTP(w, r)
		sent := w.Body.Len()
		unzipped, err := gzip.NewReader(w.Body)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(unzipped)
		if events := bytes.Count(text, []byte("event: ")); events != 3 || sent/events > 100<<10 {
			t.Errorf("%d events took %d bytes (%d uncompressed), want 3 of at most 100 KiB", events, sent, len(text))
		}
	})
}

func TestRunbookIsServedWithoutASession(t *testing.T) {
	want, err := os.ReadFile("../../../docs/runbook.md")
	if err != nil {
		t.Fatal(err)
	}
	w := newFixture(t).expect(200, "GET /runbook.md")
	if kind := w.Header().Get("Content-Type"); kind != "text/markdown; charset=utf-8" || w.Body.String() != string(want) {
		t.Errorf("got %s: %.100s", kind, w.Body)
	}
}

func TestHostHeader(t *testing.T) {
	f := newFixture(t)
	for host, status := range map[string]int{"localhost:9000": 200, "[::1]:80": 200, "": 403, "gw.example": 403, "127.0.0.1.other.example": 403} {
		f.expect(status, "GET /", "Host: "+host)
	}
	f.cert = &x509.Certificate{DNSNames: []string{"*.gw.example", "gw.example"}}
	f.expect(200, "GET /", "Host: gw.example:8080")
	f.expect(403, "GET /", "Host: other.example:8080")
	if got := f.URL(); got != "https://gw.example:8080/" {
		t.Errorf("URL %s", got)
	}
}

func TestLinkWorksOnceAndExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		_, first, _ := strings.Cut(f.NewLink().URL, "#/login/")
		_, second, _ := strings.Cut(f.NewLink().URL, "#/login/")
		f.logIn(401, "link", "")
		f.expect(401, "GET /v1/whoami", "Isergate-Session: "+first)
		f.expect(200, "GET /v1/whoami", f.logIn(200, "link", first))
		f.logIn(401, "link", first)
		time.Sleep(linkLifetime)
		f.logIn(401, "link", second)
	})
}

func TestSessionEnds(t *testing.T) {
	for name, end := range map[string]func(f *fixture, session string){
		"logout":     func(f *fixture, session string) { f.expect(200, "POST /logout", session) },
		"revocation": func(f *fixture, _ string) { clear(f.tokens) },
		"expiry":     func(*fixture, string) { time.Sleep(sessionLifetime) },
		"limit": func(f *fixture, session string) {
			for _, token := range []string{"viewer-secret", "admin-secret"} {
				f.expect(200, "GET /v1/whoami", session)
				time.Sleep(time.Second)
				for range maxTickets {
					f.logIn(200, "token", token)
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				session := f.logIn(200, "token", "admin-secret")
				f.expect(200, "GET /v1/whoami", session)
				end(f, session)
				f.expect(401, "GET /v1/whoami", session)
			})
		})
	}
}

func TestBadLogin(t *testing.T) {
	f := newFixture(t)
	f.logIn(401, "token", "guessed-secret")
	f.logIn(403, "token", "scoped-secret")
	f.logIn(400, "token", strings.Repeat("x", maxLoginBytes))
	f.expect(400, "POST /login token=admin-secret")
}
