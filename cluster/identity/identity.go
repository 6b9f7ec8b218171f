// Package identity says who a node is, and whom it believes: certificates, the authority that issues them, join tokens, the secret that all
// nodes share, and the file in which a node keeps what it must know before it has the cluster's state.
package identity

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/cluster/internal/envelope"
)

// Identity is what a node keeps of itself. Certificates are DER.
type Identity struct {
	Node   uuid.UUID `json:"node"`
	Server uuid.UUID `json:"server"` // its Raft log, in a directory of that name; zero until it is a member
	Group  uuid.UUID `json:"group"`  // to which the log belongs
	Name   string    `json:"name"`   // to which its certificates are issued
	Key    Secret    `json:"key"`    // PKCS 8, for life; none if the operator issues certificates
	Chain  [][]byte  `json:"chain"`  // the node's certificate, and the authority's
	Roots  [][]byte  `json:"roots"`  // authorities whose certificates are good
	Secret Secret    `json:"secret"` // the cluster's
	Peers  []Peer    `json:"peers"`
	Index  uint64    `json:"index"` // of the state from which Roots and Peers are
}

// Peer is another node: its identity, the name on its certificate, and where it listens.
type Peer struct {
	ID      uuid.UUID `json:"id"`
	Name    string    `json:"name"`
	Address string    `json:"address"`
}

const (
	fileName = "identity"
	magic    = "isergate-identity"
	version  = 1
)

// Load reads the identity in a directory. A missing one is fs.ErrNotExist.
func Load(dir string) (*Identity, error) {
	path := filepath.Join(dir, fileName)
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("identity: %w", err)
	}
	var id Identity
	if err := envelope.Decode(text, magic, version, &id); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return &id, nil
}

// Exists reports whether a directory has an identity, or anything in its place.
func Exists(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, fileName))
	return !errors.Is(err, fs.ErrNotExist)
}

// Save replaces the identity in a directory. After a crash the old one or the new one is there.
func (id *Identity) Save(dir string) error {
	text, err := envelope.Encode(magic, version, id)
	if err == nil {
		err = vfs.WriteFile(vfs.OS(), filepath.Join(dir, fileName), text, 0o600)
	}
	if err != nil {
		return fmt.Errorf("identity: %w", err)
	}
	return nil
}

// Credentials are what a node shows to others, and whom it believes. They are replaced, never changed.
type Credentials struct {
	Certificate tls.Certificate // with the authority's behind it
	Roots       *x509.CertPool
	Peers       []Peer
}

// Credentials returns those that the cluster's authority issued.
func (id *Identity) Credentials() (*Credentials, error) {
	key, err := x509.ParsePKCS8PrivateKey(id.Key)
	if err != nil || len(id.Chain) == 0 {
		return nil, fmt.Errorf("identity: no key or no certificate: %w", err)
	}
	leaf, err := x509.ParseCertificate(id.Chain[0])
	if err != nil {
		return nil, fmt.Errorf("identity: certificate: %w", err)
	}
	c := &Credentials{Certificate: tls.Certificate{Certificate: id.Chain, PrivateKey: key, Leaf: leaf}, Roots: x509.NewCertPool(), Peers: id.Peers}
	for _, der := range id.Roots {
		root, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("identity: authority: %w", err)
		}
		c.Roots.AddCert(undated(root))
	}
	return c, nil
}

// Peer returns what is known of a node.
func (c *Credentials) Peer(id uuid.UUID) (Peer, bool) {
	for _, p := range c.Peers {
		if p.ID == id {
			return p, true
		}
	}
	return Peer{}, false
}

// Whose returns the node to which a certificate was issued, if it is one of the cluster. That the certificate is good was checked before.
func (c *Credentials) Whose(leaf *x509.Certificate) (uuid.UUID, bool) {
	for _, p := range c.Peers {
		if p.Name != "" && leaf.VerifyHostname(p.Name) == nil {
			return p.ID, true
		}
	}
	return uuid.Nil, false
}
