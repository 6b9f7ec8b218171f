package api

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/isergate/isergate/internal/errtext"
)

// RefusalExplainer is an Authenticator that may have a better error for a request that it has refused.
type RefusalExplainer interface {
	ExplainRefusal(r *http.Request) error
}

// maxBody bounds a request, in bytes, and bodyTimeout the time in which it has to arrive.
const (
	maxBody     = 64 << 10
	bodyTimeout = 30 * time.Second
)

// Options of a Handler.
type Options struct {
	Service Service
	Metrics http.Handler // served under /metrics; nil: not at all
	// Token, if not empty, must be presented as a bearer token with each request.
	Token  string
	Logger *slog.Logger
	// Auth replaces Token. With neither, every caller is an admin.
	Auth   Authenticator
	Audit  Auditor // may be nil
	Router Router  // nil: Service answers every request
	View   View    // nil: the Service's state is always current
	Caller Caller  // of every request
	// Delay, if set, replaces Caller.DeletionDelay with a value that may change.
	Delay interface{ DeletionDelay() time.Duration }
}

// Handler serves the API and the metrics.
func Handler(o Options) http.Handler {
	mux := http.NewServeMux()
	handle := func(pattern, id string, serve func(http.ResponseWriter, *http.Request, Principal) error) {
		e := &endpoint{Route: Route{Method: http.MethodGet, Path: strings.TrimPrefix(pattern, "GET "), ID: id, Role: RoleViewer}}
		mux.HandleFunc(pattern, o.guard(e, serve))
	}
	for _, e := range table() {
		if o.Service != nil && reflect.TypeOf(o.Service).Implements(e.service) {
			serve := o.guard(&e, func(w http.ResponseWriter, r *http.Request, p Principal) error {
				return o.serve(&e, w, r, p)
			})
			mux.HandleFunc(e.pattern(), func(w http.ResponseWriter, r *http.Request) {
				o.catchUp(&e, w, r)
				serve(w, r)
			})
		}
	}
	if o.Metrics != nil {
		handle("GET /metrics", "getMetrics", func(w http.ResponseWriter, r *http.Request, _ Principal) error {
			o.Metrics.ServeHTTP(w, r)
			return nil
		})
	}
	handle("/", "unknownRoute", func(_ http.ResponseWriter, r *http.Request, _ Principal) error {
		return Errorf(CodeNotFound, "no such route: %s %s", r.Method, r.URL.Path).Because(ReasonRouteNotFound)
	})
	return mux
}

// guard checks the caller's permission, and writes the reply of a failure.
func (o *Options) guard(e *endpoint, serve func(http.ResponseWriter, *http.Request, Principal) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		p, err := o.authorize(r, e)
		if err = cmp.Or(err, o.requireOpen(p, e.is(scoped)), o.requireUndelayed(e)); err != nil {
			o.refuse(e, w, r, p, err)
		} else if err = serve(w, r, p); err != nil && !errors.As(err, new(interrupted)) {
			o.fail(w, r, p, err)
		}
	}
}

func (o *Options) authorize(r *http.Request, e *endpoint) (Principal, error) {
	p, ok := Principal{Name: "@socket", Role: RoleAdmin}, true
	if o.Auth != nil {
		p, ok = o.Auth.Authenticate(r)
	} else if o.Token != "" {
		got, want := sha256.Sum256([]byte(BearerToken(r))), sha256.Sum256([]byte(o.Token))
		p.Name, ok = "@token-file", subtle.ConstantTimeCompare(got[:], want[:]) == 1
	}
	if !ok {
		if a, ok := o.Auth.(RefusalExplainer); ok {
			if err := a.ExplainRefusal(r); err != nil {
				return Principal{}, err
			}
		}
		return Principal{}, Errorf(CodeDenied, "the token is missing or wrong, or this node has no quorum to check it: set ISERGATE_TOKEN or --token-file")
	}
	if e.admitsSnapshotter(p) {
		return p, nil
	}
	return p, p.require(e.Role)
}

// BearerToken returns the token that a request presents, or "".
func BearerToken(r *http.Request) string {
	return strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
}

func (p Principal) require(role Role) error {
	if !p.Role.Includes(role) {
		return Errorf(CodeForbidden, "permission denied: %s has the role %s: use a token with the role %s", p.Name, p.Role, role)
	}
	return nil
}

func (o *Options) serve(e *endpoint, w http.ResponseWriter, r *http.Request, p Principal) error {
	if limiter, ok := o.Audit.(AuditLimiter); ok && e.audited() {
		if err := limiter.Admit(p); err != nil {
			return err
		}
	}
	c, err := e.parse(w, r)
	c.principal, c.authorized = p, func() bool { return only(o.authorize(r, e)) == nil }
	c.ctx = context.WithValue(context.WithValue(c.ctx, principalKey{}, p), callerKey{}, o.callerOf(r, p))
	accessEnded := func() bool { return false }
	if err == nil && e.transfers() {
		start := o.entry(e, c, nil)
		start.Outcome = outcomeStarted
		o.record(start)
		accessEnded = e.watchAccess(&c, w)
		defer accessEnded()
	}
	var result any
	if err == nil && e.serve != nil {
		err = e.serve(o.Service, c, w)
	} else if err == nil {
		result, err = o.dispatchInScope(e, c)
	}
	alreadyAbsent := e.Method == http.MethodDelete && IsIdempotent(c.ctx) && absent(err)
	if alreadyAbsent {
		result, err = none{}, nil
	}
	stopped := accessEnded() && err != nil
	peerChunk := o.Audit == nil && e.serve != nil && e.is(betweenNodes) // those would flood the log
	if e.audited() && !peerChunk || ReasonOf(err) == ReasonOutOfScope {
		entry := o.entry(e, c, err)
		if entry.AlreadyAbsent = alreadyAbsent; stopped {
			entry.Outcome = outcomeAccessEnded
		}
		o.recordResult(entry, c, result)
	}
	if stopped && !errors.As(err, new(interrupted)) {
		return Errorf(CodeDenied, "%w", errAccessEnded)
	}
	if err == nil && e.serve == nil {
		write(w, http.StatusOK, result)
	}
	return err
}

// parse reads the parameters and the body of a request.
func (e *endpoint) parse(w http.ResponseWriter, r *http.Request) (request, error) {
	c, query := request{ctx: r.Context(), http: r, in: reflect.New(e.in).Interface()}, r.URL.Query()
	if err := e.checkQuery(r); err != nil {
		return c, err
	}
	for _, name := range e.pathParams {
		c.args = append(c.args, r.PathValue(name))
	}
	for _, name := range e.queryParams {
		c.args = append(c.args, query.Get(name))
	}
	if e.is(repeatable) && query.Has("idempotent") {
		if on, err := strconv.ParseBool(query.Get("idempotent")); err != nil {
			return c, Errorf(CodeInvalid, "invalid value %q for idempotent: use true or false", query.Get("idempotent"))
		} else if on {
			c.ctx = Idempotent(c.ctx)
		}
	}
	if e.is(binaryBody) {
		c.body = timedBody{r.Body, http.NewResponseController(w)}
		return c, nil
	}
	limit := int64(maxBody)
	if e.is(largeBody) {
		limit += MaxExportBytes
	}
	text, err := receive(w, r, limit)
	if err == nil && e.is(largeBody) && len(text) > 0 {
		if err := checkExport(text, e.in); err != nil {
			return c, Errorf(CodeInvalid, "invalid request body: %w", err)
		}
	}
	if err == nil && e.hasBody() {
		err = decode(text, c.in)
	}
	return c, err
}

func (e *endpoint) checkQuery(r *http.Request) error {
	if !e.is(strictQuery) {
		return nil
	}
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return Errorf(CodeInvalid, "%w", err)
	}
	for name := range query {
		if name != "idempotent" && !slices.Contains(e.queryParams, name) { // a client may send that with any call
			return Errorf(CodeInvalid, "unknown parameter %q: this route takes %s", name, strings.Join(e.queryParams, ", "))
		}
	}
	return nil
}

// receive reads the body, within a time that does not bound the call itself: a deadline
// that stays on the connection would end a long wait.
func receive(w http.ResponseWriter, r *http.Request, limit int64) ([]byte, error) {
	control := http.NewResponseController(w)
	timed := control.SetReadDeadline(time.Now().Add(bodyTimeout)) == nil // a recorder of a test has none
	text, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if timed && err == nil {
		err = control.SetReadDeadline(time.Time{})
	}
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		return nil, Errorf(CodeInvalid, "the request is larger than %d bytes", limit)
	case err != nil:
		return nil, Errorf(CodeInvalid, "cannot read the request: %w", err)
	}
	return text, nil
}

// decode reads a request body strictly. An empty body is the zero value.
func decode(text []byte, into any) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(into)
	if errors.Is(err, io.EOF) {
		return nil
	}
	if err == nil {
		if _, after := decoder.Token(); !errors.Is(after, io.EOF) {
			err = errors.New("text after the document")
		}
	}
	if err != nil {
		return Errorf(CodeInvalid, "invalid request body: %w", err)
	}
	return nil
}

// errorReply is the body of every reply but 200.
type errorReply struct {
	Error *Error `json:"error"`
}

var canceled = regexp.MustCompile(`(volumelog: |objectstore: |context canceled$)`)

// publicError is err as the caller gets it.
func publicError(err error) *Error {
	out := &Error{Code: CodeOf(err), Text: err.Error(), Reason: ReasonOf(err), Hint: hintOf(err.Error())}
	if e := (*Error)(nil); errors.As(err, &e) {
		out.Hint = cmp.Or(e.Hint, out.Hint)
	} else if errors.Is(err, context.Canceled) {
		out.Code, out.Reason = CodeUnavailable, Reason(CodeUnavailable)
	}
	// A caller that gets this reply has not canceled the request. Lower layers blame the store.
	if at := canceled.FindStringIndex(out.Text); at != nil && errors.Is(err, context.Canceled) {
		out.Text = out.Text[:at[0]] + "interrupted because the gateway is stopping or has closed the volume: retry when it is served again"
		out.Hint = hintOf(out.Text)
	}
	out.Text, out.Hint = errtext.Plain(out.Text), errtext.Plain(out.Hint)
	return out
}

func (o *Options) fail(w http.ResponseWriter, r *http.Request, p Principal, err error) {
	e, level := publicError(err), slog.LevelInfo
	if e.Code == CodeInternal {
		level = slog.LevelError
	}
	if e.Code == CodeInvalid && r.ContentLength != 0 { // the message may quote a secret from the wrong field
		err = errors.New("invalid request; only the caller was told the details")
	}
	o.Logger.Log(r.Context(), level, "admin request failed", "method", r.Method, "path", r.URL.Path, "principal", p.Name, "remote", r.RemoteAddr, "code", string(e.Code), "err", err)
	writeError(w, e)
}

func writeError(w http.ResponseWriter, e *Error) {
	write(w, cmp.Or(httpStatus[e.Code], http.StatusInternalServerError), errorReply{e})
}

func write(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(body) // the peer has gone
}

// NewHTTPServer returns a server with time limits for the slow and the silent. A
// response may take as long as the call does.
func NewHTTPServer(h http.Handler, log *slog.Logger) *http.Server {
	return &http.Server{
		Handler:           h,
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    16 << 10,
		ErrorLog:          slog.NewLogLogger(serverLog{log.Handler()}, slog.LevelWarn),
	}
}
