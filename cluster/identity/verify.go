package identity

import (
	"crypto/x509"
	"time"
)

// The dates of a certificate that is valid whatever a clock shows. RFC 5280, section 4.1.2.5,
// defines the second as "no well-defined expiration date".
var (
	always  = time.Unix(0, 0).UTC()
	forever = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
)

// Lasts reports whether a certificate has the dates of Authority.IssueLasting.
func Lasts(c *x509.Certificate) bool { return c.NotBefore.Equal(always) && c.NotAfter.Equal(forever) }

// undated returns a certificate that passes every check of its dates. Its signature still verifies.
func undated(c *x509.Certificate) *x509.Certificate {
	copied := *c
	copied.NotBefore, copied.NotAfter = time.Time{}, forever
	return &copied
}

// verify is x509.Certificate.Verify without the dates, for a chain that is not empty. Nodes are
// trusted while the cluster lists their names, and a wrong clock must not cost it its quorum.
func verify(chain []*x509.Certificate, o x509.VerifyOptions) ([][]*x509.Certificate, error) {
	o.Intermediates = x509.NewCertPool()
	for _, c := range chain[1:] {
		o.Intermediates.AddCert(undated(c))
	}
	return undated(chain[0]).Verify(o)
}

// Verify checks a peer's chain, which is not empty, against the roots, a usage and a name. An empty
// name is not checked, and dates never are.
func (c *Credentials) Verify(chain []*x509.Certificate, usage x509.ExtKeyUsage, name string) error {
	_, err := verify(chain, x509.VerifyOptions{Roots: c.Roots, KeyUsages: []x509.ExtKeyUsage{usage}, DNSName: name})
	return err
}
