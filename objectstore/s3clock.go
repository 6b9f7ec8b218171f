package objectstore

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"time"

	"github.com/isergate/isergate/internal/siteclock"
)

// Clock is a view of the date that does not depend on the local clock alone. Its methods are called
// concurrently, and must not block.
type Clock interface {
	// Now returns the date against which a store's certificate is checked.
	Now() time.Time
	// NoteStore is told the date of each reply.
	NoteStore(name string, date time.Time)
}

// dated is a transport that passes on the Date header of each reply. clock may be nil.
type dated struct {
	next  http.RoundTripper
	clock Clock
}

// RoundTrip implements http.RoundTripper.
func (d dated) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := d.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		if siteclock.NoteReply(req.Context(), date); d.clock != nil {
			d.clock.NoteStore("the store "+req.URL.Host, date)
		}
	}
	return resp, nil
}

// acceptFutureCertificates makes config check a certificate that is not valid yet as of its first
// day, because a machine that has lost its date starts in the past. All other checks stay, and an
// expired certificate is still refused: its key may have changed hands.
func acceptFutureCertificates(config *tls.Config) {
	if config.InsecureSkipVerify {
		return
	}
	config.InsecureSkipVerify = true // VerifyConnection replaces the standard check
	config.VerifyConnection = func(s tls.ConnectionState) error {
		leaf := s.PeerCertificates[0]
		o := x509.VerifyOptions{Roots: config.RootCAs, DNSName: config.ServerName, Intermediates: x509.NewCertPool(), CurrentTime: time.Now()}
		if config.Time != nil {
			o.CurrentTime = config.Time()
		}
		if o.CurrentTime.Before(leaf.NotBefore) {
			o.CurrentTime = leaf.NotBefore
		}
		for _, c := range s.PeerCertificates[1:] {
			o.Intermediates.AddCert(c)
		}
		if _, err := leaf.Verify(o); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: s.PeerCertificates, Err: err}
		}
		return nil
	}
}
