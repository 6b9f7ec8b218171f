package gateway

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"strconv"
	"sync"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/dashboard"
)

// readDashboardCert returns the zero certificate if the dashboard is off or has no TLS.
func readDashboardCert(c config.Dashboard) (tls.Certificate, error) {
	if c.Listen == "" || c.TLSCert == "" {
		return tls.Certificate{}, nil
	}
	cert, err := readKeyPair(c.TLSCert, c.TLSKey)
	if err != nil {
		err = fmt.Errorf("dashboard.tls_cert and dashboard.tls_key: %w", err)
	}
	return cert, err
}

// listenDashboard sets s.dashboard and returns the listeners to serve it on.
func (s *servers) listenDashboard(c config.Dashboard) ([]net.Listener, error) {
	listener, err := net.Listen("tcp", c.Listen)
	if err != nil {
		return nil, fmt.Errorf("dashboard.listen: %w", err)
	}
	addr := listener.Addr().(*net.TCPAddr)
	s.dashboard = dashboard.New(dashboard.Options{
		API: s.options, Addr: addr, Principal: s.principal,
		Certificate: func() *x509.Certificate { return s.remote.Load().dashboardCert.Leaf },
	})
	if c.TLSCert == "" {
		return []net.Listener{listener}, nil
	}
	current := func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &s.remote.Load().dashboardCert, nil }
	secure := &tls.Config{GetCertificate: current, MinVersion: tls.VersionTLS12}
	if !c.Loopback {
		return []net.Listener{tls.NewListener(listener, secure)}, nil
	}
	all := []net.Listener{tunnelListener{listener, secure}}
	if !addr.IP.IsLoopback() && !addr.IP.IsUnspecified() {
		if local, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(addr.Port))); err == nil {
			all = append(all, tunnelListener{local, secure})
		} else {
			s.options.Logger.Warn("the dashboard is not served on loopback", "err", err)
		}
	}
	return all, nil
}

// tunnelListener serves TLS, and at a loopback address also plain HTTP, for an SSH tunnel.
type tunnelListener struct {
	net.Listener
	secure *tls.Config
}

// Accept implements net.Listener.
func (l tunnelListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	} else if !c.LocalAddr().(*net.TCPAddr).IP.IsLoopback() {
		return tls.Server(c, l.secure), nil
	}
	const handshakeRecord = 0x16 // RFC 8446, section 5.1
	return &lazyConn{Conn: c, open: sync.OnceValue(func() net.Conn {
		peeked := &bufferedConn{c, bufio.NewReader(c)}
		if first, err := peeked.reader.Peek(1); err == nil && first[0] == handshakeRecord {
			return tls.Server(peeked, l.secure)
		}
		return peeked
	})}, nil
}

// lazyConn chooses its protocol at the first read, so that a silent client delays no other.
type lazyConn struct {
	net.Conn
	open func() net.Conn
}

func (c *lazyConn) Read(p []byte) (int, error)  { return c.open().Read(p) }
func (c *lazyConn) Write(p []byte) (int, error) { return c.open().Write(p) }

type bufferedConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c *bufferedConn) Read(p []byte) (int, error) { return c.reader.Read(p) }
