package api

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	pathpkg "path"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/internal/network"
)

// maxResponse bounds an answer, in bytes.
const maxResponse = 64 << 20

// connectTimeout is how long a node on TCP may take to accept a connection or answer a probe.
const connectTimeout = 5 * time.Second

// ErrOutcomeUnknown marks a change that was sent but not answered.
var ErrOutcomeUnknown = errors.New("whether the request took effect is not known: check before you retry")

// Client is a Service at another process.
type Client struct {
	address string // as given, for messages
	base    string
	token   string
	http    *http.Client
	peer    bool // made by NewClientOver
	stale   atomic.Bool

	failover *failover                 // if set, it sends the requests
	advice   *func(cause error) string // a pointer keeps Client comparable
}

var _ Service = (*Client)(nil)

// ClientOptions say how a Client connects.
type ClientOptions struct {
	Token  string // bearer token for https
	CAFile string // certificates to trust for https, PEM; empty: the system's
	CAPEM  string // the same as text, instead of CAFile
}

// NewClient returns a client for unix:PATH or https://HOST:PORT. It does not connect.
func NewClient(address string, o ClientOptions) (*Client, error) {
	c := &Client{address: address, token: o.Token}
	if path, ok := strings.CutPrefix(address, "unix:"); ok && path != "" {
		c.base = "http://node"
		c.http = &http.Client{Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				return network.At(path).DialContext(ctx, "unix", path)
			},
		}}
		return c, nil
	}
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "https" || u.Host == "" || strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.User != nil {
		return nil, Errorf(CodeInvalid, "invalid API address %q: use unix:PATH or https://HOST:PORT", address)
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if o.CAFile != "" {
		text, err := textfile.ReadLimit(o.CAFile, maxResponse)
		if err != nil {
			return nil, Errorf(CodeInvalid, "CA certificates: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, Errorf(CodeInvalid, "%s holds no certificate in PEM form", o.CAFile)
		}
	} else if o.CAPEM != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(o.CAPEM)) {
			return nil, Errorf(CodeInvalid, "CAPEM holds no certificate in PEM form")
		}
	}
	dialer := &net.Dialer{Timeout: connectTimeout, KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: connectTimeout, Interval: connectTimeout, Count: 3}}
	dial := dialer.DialContext
	if host := network.Simulated(u.Host); host != nil {
		dial = host.DialContext
	}
	c.base = "https://" + u.Host
	c.http = &http.Client{Transport: &http.Transport{
		TLSClientConfig: config, Proxy: http.ProxyFromEnvironment, DialContext: dial, TLSHandshakeTimeout: 2 * connectTimeout,
	}}
	return c, nil
}

// NewClientOver returns a client for a node that dial reaches. Name says in messages which one it is.
func NewClientOver(name string, dial func(context.Context) (net.Conn, error)) *Client {
	pool := func(idle time.Duration) *http.Transport {
		return &http.Transport{
			DialContext:         func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) },
			MaxIdleConnsPerHost: 8, // an import writes in parallel
			IdleConnTimeout:     idle,
		}
	}
	transport := peerTransport{reads: pool(time.Minute), changes: pool(2 * time.Second)}
	return &Client{peer: true, address: name, base: "http://node", http: &http.Client{Transport: transport}}
}

// peerTransport keeps connections open between periodic reads, because net/http repeats a read that
// finds its connection dead. The outcome of a change would be unknown, so changes reuse a connection
// for less time than a machine takes to restart and forget it.
type peerTransport struct{ reads, changes *http.Transport }

// RoundTrip implements http.RoundTripper.
func (t peerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodGet {
		return t.reads.RoundTrip(r)
	}
	return t.changes.RoundTrip(r)
}

// CloseIdleConnections is called by the method of http.Client with that name.
func (t peerTransport) CloseIdleConnections() {
	t.reads.CloseIdleConnections()
	t.changes.CloseIdleConnections()
}

// SetAdvice replaces the remedy in the error for a socket at which nothing listens, or that this
// user may not open. If advice returns "", the usual remedy stays. Call it before the first request.
func (c *Client) SetAdvice(advice func(cause error) string) { c.advice = &advice }

func (c *Client) remedy(cause error, usual string) string {
	if c.advice == nil || *c.advice == nil {
		return usual
	}
	return cmp.Or((*c.advice)(cause), usual)
}

// Unreachable reports whether err means that no node answered at the address.
func Unreachable(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist)
}

func call[Result any](ctx context.Context, c *Client, method, path string, request any) (Result, error) {
	var result Result
	body, err := c.send(ctx, method, path, request)
	if err != nil {
		return result, err
	}
	text, err := c.readReply(body)
	if err != nil {
		return result, err
	}
	if err := json.Unmarshal(text, &result); err != nil {
		return result, Errorf(CodeInternal, "invalid response from %s: %w", c.address, err)
	}
	return result, nil
}

// send returns the body of a successful reply. The request is sent as JSON unless it is an upload.
func (c *Client) send(ctx context.Context, method, path string, request any) (io.ReadCloser, error) {
	try := c.attempt
	if c.failover != nil {
		try = c.failover.send
	}
	a := try(ctx, method, path, request)
	if method == http.MethodGet && a.sent {
		c.stale.Store(a.stale)
	}
	return a.body, a.err
}

func (c *Client) attempt(ctx context.Context, method, path string, request any) (a attempt) {
	a.body, a.err = c.exchange(ctx, method, path, request, &a)
	return a
}

// exchange sends one request to one node, and notes in a how far it got.
func (c *Client) exchange(ctx context.Context, method, path string, request any, a *attempt) (io.ReadCloser, error) {
	if path != pathpkg.Clean(path) { // a server would take it for another call
		return nil, Errorf(CodeInvalid, "a name may not be empty, \".\" or \"..\"")
	}
	var body io.Reader
	binary, isUpload := request.(upload)
	if isUpload {
		body = binary
	} else if request != nil {
		text, err := json.Marshal(request)
		if err != nil {
			return nil, Errorf(CodeInvalid, "%w", err)
		}
		body = bytes.NewReader(text)
	}
	r, err := http.NewRequestWithContext(ctx, method, c.base+path, body)
	if err != nil {
		return nil, Errorf(CodeInvalid, "%w", err)
	}
	if isUpload {
		r.ContentLength = binary.length
	}
	if IsIdempotent(ctx) && method != http.MethodGet {
		r.URL.RawQuery = strings.TrimPrefix(r.URL.RawQuery+"&idempotent=true", "&")
	}
	if c.token != "" {
		r.Header.Set("Authorization", "Bearer "+c.token)
	}
	forwardScope(ctx, r.Header)
	forwardCaller(ctx, r.Header)
	var sent atomic.Bool
	trace := &httptrace.ClientTrace{WroteHeaders: func() { sent.Store(true) }}
	response, err := c.http.Do(r.WithContext(httptrace.WithClientTrace(ctx, trace)))
	a.sent = err == nil || sent.Load()
	if err != nil && a.sent && method != http.MethodGet && (method != http.MethodPost || pathpkg.Base(path) != "wait") {
		return nil, fmt.Errorf("%w; %w", c.unreached(err), ErrOutcomeUnknown)
	}
	if err != nil {
		return nil, c.unreached(err)
	}
	a.stale = method == http.MethodGet && response.Header.Get(StaleHeader) != ""
	if response.StatusCode == http.StatusOK {
		return response.Body, nil
	}
	text, err := c.readReply(response.Body)
	if err != nil {
		return nil, err
	}
	var failed errorReply
	if err := json.Unmarshal(text, &failed); err != nil || failed.Error == nil {
		return nil, Errorf(CodeInternal, "%s answered %s: it does not look like isergate", c.address, response.Status)
	}
	return nil, failed.Error
}

func (c *Client) readReply(body io.ReadCloser) ([]byte, error) {
	defer body.Close()
	text, err := io.ReadAll(io.LimitReader(body, maxResponse))
	if err != nil {
		return nil, Errorf(CodeUnavailable, "the connection to %s broke; whether the request took effect is not known: %w", c.address, err)
	}
	return text, nil
}

func (c *Client) unreached(err error) error {
	var inner *url.Error
	if errors.As(err, &inner) {
		err = inner.Err
	}
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return err
	case c.peer:
		return Errorf(CodeUnavailable, "%s is unreachable (%w): retry after the failover, start it, or see \"isergate cluster list\"", c.address, err)
	case errors.Is(err, io.EOF):
		return Errorf(CodeUnavailable, "the gateway at %s closed the connection (%w)", c.address, err)
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return Errorf(CodeUnavailable, "%s: %w: give the file of the API's certificate authority, for example with --api-ca or ISERGATE_API_CA", c.address, err)
	case Unreachable(err) && strings.HasPrefix(c.address, "https:"):
		return Errorf(CodeUnavailable, "no gateway is reachable at %s: check that it runs, and that this is its api.listen address (%w)", c.address, err)
	case Unreachable(err):
		return Errorf(CodeUnavailable, "no gateway is reachable at %s: %s (%w)", c.address,
			c.remedy(err, `start one with "isergate serve", or name its socket with --api unix:PATH`), err)
	case errors.Is(err, fs.ErrPermission):
		return Errorf(CodeDenied, "%s: permission denied: %s (%w)", c.address, c.remedy(err, "run as the user that runs the gateway, or with sudo"), err)
	}
	return Errorf(CodeUnavailable, "%s: %w", c.address, err)
}

func volumePath(name string) string    { return "/v1/volumes/" + url.PathEscape(name) }
func targetPath(name string) string    { return "/v1/targets/" + url.PathEscape(name) }
func only[T any](_ T, err error) error { return err }

// Status implements Service.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return call[Status](ctx, c, http.MethodGet, "/v1/status", nil)
}

// Volumes implements Service. It includes the volumes in the trash; see ListVolumes.
func (c *Client) Volumes(ctx context.Context) ([]Volume, error) {
	return call[[]Volume](ctx, c, http.MethodGet, "/v1/volumes?deleted="+DeletedInclude, nil)
}

// Volume implements Service.
func (c *Client) Volume(ctx context.Context, name string) (Volume, error) {
	return call[Volume](ctx, c, http.MethodGet, volumePath(name), nil)
}

// CreateVolume implements Service.
func (c *Client) CreateVolume(ctx context.Context, r CreateVolume) (Volume, error) {
	return call[Volume](ctx, c, http.MethodPost, "/v1/volumes", r)
}

// ChangeVolume implements Service.
func (c *Client) ChangeVolume(ctx context.Context, name string, r ChangeVolume) (Volume, error) {
	return call[Volume](ctx, c, http.MethodPatch, volumePath(name), r)
}

// DeleteVolume implements Service.
func (c *Client) DeleteVolume(ctx context.Context, name string, r DeleteVolume) error {
	return only(call[struct{}](ctx, c, http.MethodDelete, volumePath(name), r))
}

// WaitVolume implements Service.
func (c *Client) WaitVolume(ctx context.Context, name string, r WaitVolume) (Volume, error) {
	return call[Volume](ctx, c, http.MethodPost, volumePath(name)+"/wait", r)
}

// RestoreVolume implements Service.
func (c *Client) RestoreVolume(ctx context.Context, r RestoreVolume) (Restored, error) {
	return call[Restored](ctx, c, http.MethodPost, "/v1/restore", r)
}

// ClearReservations implements Service.
func (c *Client) ClearReservations(ctx context.Context, name string) (Reservations, error) {
	return call[Reservations](ctx, c, http.MethodDelete, volumePath(name)+"/reservations", nil)
}

// Targets implements Service.
func (c *Client) Targets(ctx context.Context) ([]Target, error) {
	return call[[]Target](ctx, c, http.MethodGet, "/v1/targets", nil)
}

// CreateTarget implements Service.
func (c *Client) CreateTarget(ctx context.Context, r CreateTarget) (Target, error) {
	return call[Target](ctx, c, http.MethodPost, "/v1/targets", r)
}

// DeleteTarget implements Service.
func (c *Client) DeleteTarget(ctx context.Context, target string) error {
	return only(call[struct{}](ctx, c, http.MethodDelete, targetPath(target), nil))
}

// MapLUN implements Service.
func (c *Client) MapLUN(ctx context.Context, target string, r MapLUN) (LUN, error) {
	return call[LUN](ctx, c, http.MethodPost, targetPath(target)+"/luns", r)
}

// UnmapLUN implements Service.
func (c *Client) UnmapLUN(ctx context.Context, target string, number uint16) error {
	return only(call[struct{}](ctx, c, http.MethodDelete, targetPath(target)+"/luns/"+strconv.Itoa(int(number)), nil))
}

// AddACL implements Service.
func (c *Client) AddACL(ctx context.Context, target string, r AddACL) (ACL, error) {
	return call[ACL](ctx, c, http.MethodPost, targetPath(target)+"/acls", r)
}

// RemoveACL implements Service.
func (c *Client) RemoveACL(ctx context.Context, target, initiator string) error {
	return only(call[struct{}](ctx, c, http.MethodDelete, targetPath(target)+"/acls/"+url.PathEscape(initiator), nil))
}

// Sessions implements Service.
func (c *Client) Sessions(ctx context.Context) ([]Session, error) {
	return call[[]Session](ctx, c, http.MethodGet, "/v1/sessions", nil)
}

// Events implements Service.
func (c *Client) Events(ctx context.Context, volume string) ([]Event, error) {
	path := "/v1/events"
	if volume != "" {
		path += "?volume=" + url.QueryEscape(volume)
	}
	return call[[]Event](ctx, c, http.MethodGet, path, nil)
}

// Drain implements Service.
func (c *Client) Drain(ctx context.Context) error {
	return only(call[struct{}](ctx, c, http.MethodPost, "/v1/drain", nil))
}

// Close drops idle connections.
func (c *Client) Close() {
	if c.failover == nil {
		c.http.CloseIdleConnections()
		return
	}
	for _, node := range c.failover.nodes {
		node.Close()
	}
}

// String returns the address as it was given.
func (c *Client) String() string { return fmt.Sprintf("api at %s", c.address) }
