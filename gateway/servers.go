package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/http/pprof"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/admin"
	"github.com/isergate/isergate/gateway/internal/audit"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/dashboard"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/internal/sitesetup"
)

// minToken is the least length of the API's token, in bytes.
const minToken = 16

// servers are the HTTP servers of a node: the API on its socket, the API on TCP, the
// dashboard and the metrics.
type servers struct {
	running sync.WaitGroup
	list    []*http.Server
	cancel  context.CancelFunc // ends the calls under way
	socket  string
	options api.Options
	service *admin.Service
	remote  *atomic.Pointer[tcpAPI] // Node.secured

	dashboard *dashboard.Server // nil if it is off
}

// principal returns the holder of a named token or of the token file's.
func (s *servers) principal(secret string) (api.Principal, bool) {
	return admin.Authenticate(s.service, secret, s.remote.Load().token)
}

// remoteHandler serves the API to callers with a bearer token.
func (s *servers) remoteHandler() http.Handler {
	o := s.options
	o.Auth = s
	return api.Handler(o)
}

// Authenticate implements api.Authenticator.
func (s *servers) Authenticate(r *http.Request) (api.Principal, bool) {
	return s.principal(api.BearerToken(r))
}

var _ api.RefusalExplainer = (*servers)(nil)

// ExplainRefusal tells the holder of an expired token so.
func (s *servers) ExplainRefusal(r *http.Request) error {
	return admin.Expired(s.service, api.BearerToken(r))
}

func (s *servers) certificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return &s.remote.Load().cert, nil
}

// tcpAPI is what the API on TCP and the dashboard are served with.
type tcpAPI struct {
	token               string
	cert, dashboardCert tls.Certificate
	authority           *sitesetup.Authority // nil if the site has none
	names               []string             // that the authority's certificates must cover
}

// readCredentials reads the files of all TCP listeners and of the webhook, and reports everything wrong with them.
func readCredentials(c *config.Config) (tcpAPI, error) {
	secured, apiErr := readTCP(c.API)
	cert, err := readDashboardCert(c.Dashboard)
	secured.dashboardCert = cert
	_, hookErr := c.Webhook.Token()
	if err = errors.Join(apiErr, err, hookErr, secured.readAuthority(c)); err != nil {
		return secured, err
	}
	return secured.renewed(time.Now())
}

// readTCP reads the files of the API on TCP, if it is asked for, and reports all that is wrong with them.
func readTCP(c config.API) (tcpAPI, error) {
	if c.Listen == "" {
		return tcpAPI{}, nil
	}
	token, tokenErr := readToken(c.TokenFile)
	cert, err := readKeyPair(c.TLSCert, c.TLSKey)
	if err != nil {
		err = fmt.Errorf("api.tls_cert and api.tls_key: %w", err)
	}
	return tcpAPI{token: token, cert: cert}, errors.Join(err, tokenErr)
}

// startServers serves what the configuration asks for.
func startServers(n *Node, topology fleet.Topology) (_ *servers, err error) {
	ctx, cancel := context.WithCancel(context.Background())
	s := &servers{cancel: cancel, socket: n.cfg.API.Socket, service: n.service, remote: &n.secured}
	n.secure(*n.secured.Load())
	defer func() {
		if err != nil {
			_ = s.close()
		}
	}()
	s.options = api.Options{Service: n.service, Router: admin.Router(n.service), View: topology, Audit: n.audit, Metrics: n.Metrics(), Logger: n.log}
	s.options.Caller = api.Caller{Socket: true}
	local := api.Handler(s.options)
	s.options.Caller, s.options.Delay = api.Caller{Token: true}, tokenDelay{n}
	start := func(listener net.Listener, handler http.Handler) {
		server := api.NewHTTPServer(handler, n.log)
		server.BaseContext = func(net.Listener) context.Context { return buckets.ForCommands(meter.WithOnce(ctx)) } // commands do not recur
		server.ConnContext = audit.WithLocalUser
		s.list = append(s.list, server)
		s.running.Go(func() {
			if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
				n.log.Error("a listener failed", "address", listener.Addr().String(), "err", err)
			}
		})
	}

	if n.cfg.Dashboard.Listen != "" {
		listeners, err := s.listenDashboard(n.cfg.Dashboard)
		if err != nil {
			return nil, err
		}
		for _, listener := range listeners {
			start(listener, s.dashboard)
		}
		n.log.Info("dashboard", "url", s.dashboard.URL())
	}
	listener, handler, err := n.listenAPI(s.socket, n.withProbes(topology, dashboard.WithLinks(s.dashboard, local)))
	if err != nil {
		return nil, err
	}
	start(listener, handler)

	if n.member != nil {
		// The link has authenticated the peer, which has checked and audited its own caller.
		peer := func(*http.Request) (api.Principal, bool) {
			return api.Principal{Name: "@peer", Role: api.RoleAdmin}, true
		}
		start(n.member.Calls(), api.Handler(api.Options{Service: n, View: topology, Auth: api.AuthenticatorFunc(peer), Logger: n.log}))
	}
	if n.cfg.API.Listen != "" {
		listener, err := net.Listen("tcp", n.cfg.API.Listen)
		if err != nil {
			return nil, fmt.Errorf("api.listen: %w", err)
		}
		listener = tls.NewListener(listener, &tls.Config{GetCertificate: s.certificate, MinVersion: tls.VersionTLS12})
		start(listener, n.withProbes(topology, s.remoteHandler()))
		n.log.Info("API on TCP", "address", listener.Addr().String())
	}
	if n.cfg.Metrics.Listen != "" {
		listener, err := net.Listen("tcp", n.cfg.Metrics.Listen)
		if err != nil {
			return nil, fmt.Errorf("metrics.listen: %w", err)
		}
		mux := http.NewServeMux()
		mux.Handle("GET /metrics", n.Metrics())
		start(listener, n.withProbes(topology, mux))
		n.log.Info("metrics", "address", listener.Addr().String())
	}
	if n.cfg.Debug.Pprof != "" {
		listener, err := net.Listen("tcp", n.cfg.Debug.Pprof)
		if err != nil {
			return nil, fmt.Errorf("debug.pprof: %w", err)
		}
		start(listener, pprofHandler())
		n.log.Info("profiles", "address", listener.Addr().String())
	}
	return s, nil
}

// pprofHandler serves what "go tool pprof" asks for.
func pprofHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	return mux
}

// close ends the calls under way, and the servers.
func (s *servers) close() error {
	s.cancel()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	var errs []error
	for _, server := range s.list {
		if err := server.Shutdown(ctx); err != nil {
			errs = append(errs, server.Close())
		}
	}
	s.running.Wait()
	return errors.Join(errs...)
}

// listenSocket listens on a unix socket that only this user can use. One that is left from a
// process that is gone is replaced.
func listenSocket(path string) (net.Listener, error) {
	if c, err := net.DialTimeout("unix", path, time.Second); err == nil {
		_ = c.Close()
		return nil, fmt.Errorf("API socket %s is in use by another process: stop it, or set api.socket", path)
	} else if errors.Is(err, unix.ECONNREFUSED) {
		if info, err := os.Lstat(path); err != nil || info.Mode().Type() != fs.ModeSocket {
			return nil, fmt.Errorf("API socket %s: the path exists and is not a socket: remove it, or set api.socket", path)
		}
		if err := os.Remove(path); err != nil {
			return nil, fmt.Errorf("API socket: %w", err)
		}
	}
	// Linux gives the file the mode that the socket has before the bind. The umask is no alternative:
	// it would also apply to the directories that other goroutines create meanwhile.
	private := net.ListenConfig{Control: func(_, _ string, socket syscall.RawConn) (err error) {
		closed := socket.Control(func(fd uintptr) { err = unix.Fchmod(int(fd), 0o600) })
		return errors.Join(closed, err)
	}}
	listener, err := private.Listen(context.Background(), "unix", path)
	if err != nil {
		return nil, fmt.Errorf("API socket: %w", err)
	}
	return listener, nil
}

func readKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, certErr := textfile.Read(certFile)
	key, keyErr := textfile.Read(keyFile)
	if err := cmp.Or(certErr, keyErr); err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// readToken reads the token from a file that nobody else may read.
func readToken(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", fmt.Errorf("api.token_file: %w", err)
	}
	if info.Mode().Perm()&0o077 != 0 {
		return "", fmt.Errorf("api.token_file: others may read %s: chmod 600 %s", path, path)
	}
	text, err := textfile.Read(path)
	if err != nil {
		return "", fmt.Errorf("api.token_file: %w", err)
	}
	token := strings.TrimSpace(string(text))
	if len(token) < minToken {
		return "", fmt.Errorf("api.token_file: %s holds less than %d bytes: put in a long random token", path, minToken)
	}
	return token, nil
}
