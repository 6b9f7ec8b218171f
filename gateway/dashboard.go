package gateway

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"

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

// listenDashboard sets s.dashboard and returns the listener to serve it on.
func (s *servers) listenDashboard(c config.Dashboard) (net.Listener, error) {
	listener, err := net.Listen("tcp", c.Listen)
	if err != nil {
		return nil, fmt.Errorf("dashboard.listen: %w", err)
	}
	s.dashboard = dashboard.New(dashboard.Options{
		API: s.options, Addr: listener.Addr().(*net.TCPAddr), Principal: s.principal,
		Certificate: func() *x509.Certificate { return s.remote.Load().dashboardCert.Leaf },
	})
	if c.TLSCert == "" {
		return listener, nil
	}
	current := func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &s.remote.Load().dashboardCert, nil }
	return tls.NewListener(listener, &tls.Config{GetCertificate: current, MinVersion: tls.VersionTLS12}), nil
}
