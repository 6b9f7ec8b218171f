// Package dashboard serves the web interface, its login, and the API for logged-in browsers.
//
// A browser exchanges an API token or a login link for a session ID, which it sends in the header
// Isergate-Session. That leaves Authorization to a reverse proxy with basic authentication. Cookies
// are not used, because browsers share them with every other port of a host.
//
// The files static/app.* are built from web/ by "make dashboard".
package dashboard

import (
	"cmp"
	"crypto/x509"
	"embed"
	"encoding/json"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/klauspost/compress/gzhttp"

	"github.com/isergate/isergate/docs"
	"github.com/isergate/isergate/gateway/api"
)

//go:embed static
var static embed.FS

const (
	linkLifetime    = 15 * time.Minute
	sessionLifetime = 12 * time.Hour
	loginTimeout    = 10 * time.Second
	maxLoginBytes   = 8 << 10

	contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
		"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)

var linkPrincipal = api.Principal{Name: api.LoginLinkCaller, Role: api.RoleAdmin}

// Options configure a Server.
type Options struct {
	API  api.Options // Audit is required, and Auth is replaced
	Addr *net.TCPAddr
	// Principal checks an API token. It runs on every request, so revocation ends sessions.
	Principal func(token string) (api.Principal, bool)
	// Certificate returns the listener's current certificate, or nil without TLS.
	Certificate func() *x509.Certificate
}

// Server is the dashboard's HTTP handler.
type Server struct {
	opt             Options
	mux             http.ServeMux
	origins         http.CrossOriginProtection
	links, sessions tickets
}

// New returns a Server without sessions.
func New(o Options) *Server {
	s := &Server{opt: o}
	o.API.Auth = api.AuthenticatorFunc(s.authenticate)
	routes := api.Handler(o.API)
	s.mux.Handle("/v1/", routes)
	s.mux.Handle("GET /v1/", compressed(routes)) // replies to other methods may contain secrets
	s.mux.HandleFunc("POST /login", s.login)
	s.mux.HandleFunc("POST /logout", s.logout)
	s.mux.HandleFunc("GET /runbook.md", serveRunbook)
	files, _ := fs.Sub(static, "static") // the name is valid
	s.mux.Handle("/", http.FileServerFS(files))
	return s
}

// serveRunbook needs no session, so it also works without a quorum.
func serveRunbook(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/markdown; charset=utf-8")
	http.ServeContent(w, r, "", time.Time{}, strings.NewReader(docs.Runbook))
}

// compressed shrinks lists and the overview's stream, which repeat their field names for every volume.
func compressed(next http.Handler) http.Handler {
	wrap, _ := gzhttp.NewWrapper( // the options are valid
		gzhttp.ContentTypes([]string{"application/json", "text/event-stream"}), gzhttp.EnableZstd(false))
	return wrap(next)
}

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentPolicy)
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	// Another site may link to a page, but may not call the API, even to read.
	foreignCall := strings.HasPrefix(r.URL.Path, "/v1/") && strings.HasSuffix(r.Header.Get("Sec-Fetch-Site"), "-site")
	switch {
	case !s.ownHost(r.Host):
		refuse(w, http.StatusForbidden, api.CodeForbidden, "unknown Host header: use localhost, or a name in dashboard.tls_cert")
	case foreignCall || s.origins.Check(r) != nil:
		refuse(w, http.StatusForbidden, api.CodeForbidden, "cross-site request refused")
	default:
		s.mux.ServeHTTP(w, r)
	}
}

// ownHost guards against DNS rebinding. It ignores the port, which a tunnel may change.
func (s *Server) ownHost(header string) bool {
	host := (&url.URL{Host: header}).Hostname()
	if strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback() {
		return true
	}
	cert := s.opt.Certificate()
	return cert != nil && cert.VerifyHostname(host) == nil
}

// URL returns the dashboard's address, with a host name that its certificate covers if possible.
func (s *Server) URL() string {
	host, port, _ := net.SplitHostPort(s.opt.Addr.String())
	cert := s.opt.Certificate()
	if cert == nil {
		return "http://" + net.JoinHostPort(host, port) + "/"
	}
	return "https://" + net.JoinHostPort(certifiedName(cert, host), port) + "/"
}

func certifiedName(cert *x509.Certificate, listen string) string {
	if cert.VerifyHostname(listen) == nil {
		return listen
	}
	for _, name := range cert.DNSNames {
		if !strings.HasPrefix(name, "*") {
			return name
		}
	}
	if len(cert.IPAddresses) > 0 {
		return cert.IPAddresses[0].String()
	}
	return "localhost"
}

// NewLink returns a URL that logs one browser in as an admin. The code is in the fragment, which
// stays out of proxy logs and is not spent by link previews.
func (s *Server) NewLink() api.DashboardLink {
	code, expires := s.links.issue("", linkLifetime)
	return api.DashboardLink{URL: s.URL() + "#/login/" + code, Expires: expires.UTC()}
}

// WithLinks adds the route that creates login links; s is nil if the dashboard is off. Only the
// unix socket may serve it: a link made with a token would outlive that token's revocation.
func WithLinks(s *Server, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method != http.MethodPost || r.URL.Path != "/dashboard/link":
			next.ServeHTTP(w, r)
		case s == nil:
			refuse(w, http.StatusConflict, api.CodeConflict, "the dashboard is off: set dashboard.listen or --dashboard, and restart the gateway")
		default:
			reply(w, http.StatusOK, s.NewLink())
		}
	})
}

// sessionID falls back to the bearer token, which pages of release 0.2.0 send.
func sessionID(r *http.Request) string {
	return cmp.Or(r.Header.Get("Isergate-Session"), api.BearerToken(r))
}

func (s *Server) authenticate(r *http.Request) (api.Principal, bool) {
	token, ok := s.sessions.get(sessionID(r))
	switch {
	case !ok:
		return api.Principal{}, false
	case token == "":
		return linkPrincipal, true
	}
	return s.opt.Principal(token)
}

func (s *Server) login(w http.ResponseWriter, r *http.Request) {
	var in struct{ Token, Link string }
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(loginTimeout))
	if json.NewDecoder(http.MaxBytesReader(w, r.Body, maxLoginBytes)).Decode(&in) != nil {
		refuse(w, http.StatusBadRequest, api.CodeInvalid, "invalid login request")
		return
	}
	p, ok, problem := linkPrincipal, false, `the login link is used or expired: run "isergate dashboard" for a new one`
	if in.Token == "" {
		ok = s.links.remove(in.Link)
	} else {
		p, ok = s.opt.Principal(in.Token)
		problem = "the token is wrong or revoked, or this node has no quorum to check it"
	}
	if !ok { // not audited, or anyone could flood the audit log
		s.opt.API.Logger.Info("dashboard login refused", "remote", r.RemoteAddr)
		refuse(w, http.StatusUnauthorized, api.CodeDenied, problem)
		return
	}
	if p.Scope.Prefix != "" {
		refuse(w, http.StatusForbidden, api.CodeForbidden, "the token is limited to a name prefix, and the dashboard shows all volumes: use a token without a prefix")
		return
	}
	if limiter, ok := s.opt.API.Audit.(api.AuditLimiter); ok {
		if err := limiter.Admit(p); err != nil {
			refuse(w, http.StatusServiceUnavailable, api.CodeUnavailable, err.Error())
			return
		}
	}
	id, _ := s.sessions.issue(in.Token, sessionLifetime)
	s.record(r, p, "login")
	reply(w, http.StatusOK, map[string]any{"id": id, "name": p.Name, "role": p.Role})
}

func (s *Server) logout(w http.ResponseWriter, r *http.Request) {
	if p, ok := s.authenticate(r); ok {
		s.record(r, p, "logout")
	}
	s.sessions.remove(sessionID(r))
	reply(w, http.StatusOK, struct{}{})
}

func (s *Server) record(r *http.Request, p api.Principal, action string) {
	s.opt.API.Audit.Record(api.AuditEntry{Principal: p.Name, Role: p.Role, Remote: r.RemoteAddr, Action: action, Path: r.URL.Path, Outcome: "ok"})
}

func refuse(w http.ResponseWriter, status int, code api.Code, message string) {
	reply(w, status, map[string]any{"error": &api.Error{Code: code, Reason: api.Reason(code), Text: message}})
}

func reply(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // fails only if the client has gone
}
