package identity

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
)

// Files are certificates that the operator issues, PEM. All nodes of a cluster have such, or none.
type Files struct {
	Certificate string // of this node, good for a name that no other node's is good for
	Key         string
	Authorities string // whose certificates are good
}

// Load reads the files. It returns the name of the node too, the first one of its certificate. The chain that is shown ends with its root.
func (f *Files) Load() (c *Credentials, name string, err error) {
	certificate, err := tls.LoadX509KeyPair(f.Certificate, f.Key)
	if err != nil {
		return nil, "", fmt.Errorf("identity: %s: %w", f.Certificate, err)
	}
	text, err := os.ReadFile(f.Authorities)
	if err != nil {
		return nil, "", fmt.Errorf("identity: %w", err)
	}
	c = &Credentials{Certificate: certificate, Roots: x509.NewCertPool()}
	roots := 0
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if root, err := x509.ParseCertificate(block.Bytes); err == nil && block.Type == "CERTIFICATE" {
			c.Roots.AddCert(undated(root))
			roots++
		}
	}
	if roots == 0 {
		return nil, "", fmt.Errorf("identity: %s: no certificates", f.Authorities)
	}
	leaf := certificate.Leaf
	if len(leaf.DNSNames) == 0 {
		return nil, "", fmt.Errorf("identity: %s: the certificate has no DNS name to identify this node to its peers", f.Certificate)
	}
	chain := []*x509.Certificate{leaf}
	for _, der := range certificate.Certificate[1:] {
		if x, err := x509.ParseCertificate(der); err == nil {
			chain = append(chain, x)
		}
	}
	var chains [][]*x509.Certificate
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth} { // nodes are both
		var wrong error
		chains, wrong = verify(chain, x509.VerifyOptions{Roots: c.Roots, KeyUsages: []x509.ExtKeyUsage{usage}})
		err = errors.Join(err, wrong)
	}
	if err != nil {
		return nil, "", fmt.Errorf("identity: %s: %w", f.Certificate, err)
	}
	c.Certificate.Certificate = nil
	for _, x := range chains[0] {
		c.Certificate.Certificate = append(c.Certificate.Certificate, x.Raw)
	}
	return c, leaf.DNSNames[0], nil
}
