package identity

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"time"
)

// The validity that NewAuthority and Issue give. Only nodes up to release 0.5.0 check it.
const (
	AuthorityValidity = 20 * 365 * 24 * time.Hour
	NodeValidity      = 90 * 24 * time.Hour
	// clockSkew is by how much a node's clock may be behind the one that issued a certificate.
	clockSkew = time.Hour
)

// Authority issues certificates to nodes.
type Authority struct {
	certificate *x509.Certificate
	key         crypto.Signer
}

// NewKey returns a new private key, and how it is kept.
func NewKey() (crypto.Signer, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("identity: %w", err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, nil, fmt.Errorf("identity: %w", err)
	}
	return key, der, nil
}

// NewAuthority makes an authority. It returns its certificate and its key, for LoadAuthority.
func NewAuthority(now time.Time) (certificate, key []byte, err error) {
	signer, key, err := NewKey()
	if err != nil {
		return nil, nil, err
	}
	template, err := template("isergate cluster", now.Add(-clockSkew), now.Add(AuthorityValidity))
	if err != nil {
		return nil, nil, err
	}
	template.IsCA, template.BasicConstraintsValid, template.MaxPathLenZero = true, true, true
	template.KeyUsage = x509.KeyUsageCertSign
	certificate, err = x509.CreateCertificate(rand.Reader, template, template, signer.Public(), signer)
	if err != nil {
		return nil, nil, fmt.Errorf("identity: %w", err)
	}
	return certificate, key, nil
}

func template(name string, from, until time.Time) (*x509.Certificate, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, fmt.Errorf("identity: %w", err)
	}
	return &x509.Certificate{SerialNumber: serial.Add(serial, big.NewInt(1)), Subject: pkix.Name{CommonName: name}, NotBefore: from, NotAfter: until}, nil
}

// LoadAuthority is the inverse of NewAuthority.
func LoadAuthority(certificate, key []byte) (*Authority, error) {
	c, err := x509.ParseCertificate(certificate)
	if err != nil {
		return nil, fmt.Errorf("identity: authority: %w", err)
	}
	private, err := x509.ParsePKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("identity: authority: %w", err)
	}
	signer, ok := private.(crypto.Signer)
	if !ok {
		return nil, errors.New("identity: authority: the key cannot sign")
	}
	return &Authority{c, signer}, nil
}

// Issue returns a certificate for the holder of a key, with the authority's behind it. The name is the only one for which it is good.
func (a *Authority) Issue(name string, key crypto.PublicKey, now time.Time) (chain [][]byte, err error) {
	return a.issue(name, key, now.Add(-clockSkew), now.Add(NodeValidity))
}

// IssueLasting is Issue for a certificate that needs no renewal, and that older nodes accept whatever
// the clocks show.
func (a *Authority) IssueLasting(name string, key crypto.PublicKey) (chain [][]byte, err error) {
	return a.issue(name, key, always, forever)
}

func (a *Authority) issue(name string, key crypto.PublicKey, from, until time.Time) (chain [][]byte, err error) {
	template, err := template(name, from, until)
	if err != nil {
		return nil, err
	}
	template.DNSNames = []string{name}
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	leaf, err := x509.CreateCertificate(rand.Reader, template, a.certificate, key, a.key)
	if err != nil {
		return nil, fmt.Errorf("identity: %w", err)
	}
	return [][]byte{leaf, a.certificate.Raw}, nil
}

// Fingerprint names a certificate: its SHA-256 in hexadecimal digits.
func Fingerprint(der []byte) string {
	sum := sha256.Sum256(der)
	return hex.EncodeToString(sum[:])
}

// Under returns nil if a chain of certificates is good and ends with the authority of that fingerprint.
// It does not check dates.
func Under(chain []*x509.Certificate, fingerprint string) error {
	roots := x509.NewCertPool()
	for _, c := range chain[1:] {
		if Fingerprint(c.Raw) == fingerprint {
			roots.AddCert(undated(c))
		}
	}
	if _, err := verify(chain, x509.VerifyOptions{Roots: roots}); err != nil {
		return fmt.Errorf("identity: the certificate was not issued by authority %.16s: %w", fingerprint, err)
	}
	return nil
}

// KeyHash returns the SHA-256 of a public key.
func KeyHash(key crypto.PublicKey) ([]byte, error) {
	der, err := x509.MarshalPKIXPublicKey(key)
	if err != nil {
		return nil, fmt.Errorf("identity: %w", err)
	}
	sum := sha256.Sum256(der)
	return sum[:], nil
}
