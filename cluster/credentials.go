package cluster

import (
	"context"
	"crypto"
	"crypto/x509"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/identity"
	"github.com/isergate/isergate/cluster/meta"
)

// authorityPlace is where an authority's key is sealed for.
func authorityPlace(fingerprint string) string { return "authority/" + fingerprint }

// newAuthority makes an authority for the state, with its key sealed.
func newAuthority(secret identity.Secret) (*meta.Authority, error) {
	now := time.Now().UTC()
	certificate, key, err := identity.NewAuthority(now)
	if err != nil {
		return nil, err
	}
	a := &meta.Authority{Fingerprint: identity.Fingerprint(certificate), Certificate: certificate, Created: now}
	a.Key, err = secret.Seal(authorityPlace(a.Fingerprint), key)
	return a, err
}

// issue returns a certificate for a node.
func issue(a *meta.Authority, secret identity.Secret, name string, key crypto.PublicKey) ([][]byte, error) {
	private, err := secret.Open(authorityPlace(a.Fingerprint), a.Key)
	if err != nil {
		return nil, err
	}
	issuer, err := identity.LoadAuthority(a.Certificate, private)
	if err != nil {
		return nil, err
	}
	return issuer.IssueLasting(name, key)
}

// RotateAuthority makes a new authority for the nodes' certificates. All nodes change over by themselves, when each of them knows the new one; then the
// old one ends, and with it every certificate that it has issued. A node that is down holds that up until it is back or removed.
func (m *Member) RotateAuthority(ctx context.Context) error {
	a, err := newAuthority(m.identity().Secret)
	if err != nil {
		return err
	}
	return m.Update(ctx, func(s *meta.State) error {
		switch {
		case len(s.Authorities) == 0:
			return fmt.Errorf("%w: the cluster uses certificates from an external authority", meta.ErrRefused)
		case len(s.Authorities) > 1:
			return fmt.Errorf("%w: a rotation is in progress; it completes when every node is online or removed", meta.ErrRefused)
		}
		// Authorities are ordered by creation time, and the old one may stem from a clock that was ahead.
		if old := s.Authorities[0].Created; !a.Created.After(old) {
			a.Created = old.Add(time.Second)
		}
		meta.Put(&s.Authorities, a)
		return nil
	})
}

// newest returns the authority that was made last, or nil.
func newest(s *meta.State) (a *meta.Authority) {
	for _, x := range s.Authorities {
		if a == nil || x.Created.After(a.Created) {
			a = x
		}
	}
	return a
}

// every reports whether all nodes that may speak have a lease of which ok is true.
func every(s *meta.State, ok func(*meta.Lease) bool) bool {
	return !slices.ContainsFunc(s.Nodes, func(n *meta.Node) bool {
		l := s.Lease(n.ID)
		return n.State != meta.Gone && n.Server != uuid.Nil && (l == nil || !ok(l))
	})
}

// outdated returns the fingerprint of an authority whose certificates no node uses any more, or "".
func outdated(s *meta.State) string {
	last := newest(s)
	for _, a := range s.Authorities {
		if a != last && every(s, func(l *meta.Lease) bool { return l.Issuer == last.Fingerprint }) {
			return a.Fingerprint
		}
	}
	return ""
}

// issuer returns the authority that issues certificates now: the newest that all nodes know.
func issuer(s *meta.State) *meta.Authority {
	last := newest(s)
	if last == nil || len(s.Authorities) == 1 || every(s, func(l *meta.Lease) bool { return l.Applied >= last.Revision }) {
		return last
	}
	rest := *s
	rest.Authorities = slices.DeleteFunc(slices.Clone(s.Authorities), func(a *meta.Authority) bool { return a == last })
	return issuer(&rest)
}

// knownFrom returns what a state says of the nodes and of who issues their certificates.
func knownFrom(s *meta.State) known {
	k := known{Index: s.Index}
	for _, a := range s.Authorities {
		k.Roots = append(k.Roots, a.Certificate)
	}
	for _, n := range s.Nodes {
		if n.State != meta.Gone || n.Server != uuid.Nil { // who is being removed may be the leader, and has to be heard until another one is
			k.Peers = append(k.Peers, identity.Peer{ID: n.ID, Name: n.Name, Address: n.Address})
		}
	}
	return k
}

// keepCredentials keeps up to date whom this node believes, where the others are, and its own certificate.
func (m *Member) keepCredentials() {
	var index uint64
	var looked, askAt time.Time
	progressed := time.Now()
	refresh := func() error {
		ctx, cancel := context.WithTimeout(m.life, 4*m.opt.Heartbeat)
		defer cancel()
		s, err := m.Watch(ctx, index)
		if _, led := m.leader(); err == nil {
			index, progressed, askAt = s.Index, time.Now(), time.Time{}
			m.unreachable.Store(nil)
			if err = m.learn(knownFrom(s)); err == nil {
				err = m.expireMoves()
			}
		} else if err = nil; !led && m.confirmed.Load() && m.copied.Err() == nil && time.Now().After(askAt) {
			// Each round needs new connections, so rounds become rarer while there is no leader.
			_, _, err = m.askAround(max(4*m.opt.Heartbeat, m.opt.slowNodeTimeout()))
			askAt = time.Now().Add(min(time.Since(progressed)/2, callTimeout))
		}
		switch {
		case err != nil:
			return err
		case m.opt.Operator == nil:
			return m.renewCertificate(m.State())
		case time.Since(looked) > time.Minute: // the operator may have put new files in place
			looked = time.Now()
			return m.useIdentity()
		}
		return nil
	}
	for m.life.Err() == nil {
		if err := refresh(); err != nil && m.life.Err() == nil {
			m.opt.Logger.Warn("certificates and addresses of the nodes are not up to date", "err", err)
			select {
			case <-m.life.Done():
			case <-time.After(10 * m.opt.Heartbeat):
			}
		}
	}
}

// learn takes over what is newer than what the node knows.
func (m *Member) learn(k known) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	id := *m.identity()
	if k.Index <= id.Index {
		return nil
	}
	changed := !reflect.DeepEqual(id.Peers, k.Peers) || len(k.Roots) > 0 && !reflect.DeepEqual(id.Roots, k.Roots)
	id.Index, id.Peers = k.Index, k.Peers
	if len(k.Roots) > 0 {
		id.Roots = k.Roots
	}
	if !changed {
		m.mu.Lock()
		m.id = &id
		m.mu.Unlock()
		return nil
	}
	return m.adopt(&id)
}

// adopt replaces the node's identity, on disk first.
func (m *Member) adopt(id *identity.Identity) error {
	if err := id.Save(m.opt.Dir); err != nil {
		return err
	}
	m.mu.Lock()
	m.id = id
	m.mu.Unlock()
	return m.useIdentity()
}

// useIdentity makes the endpoint present and trust what the identity says, and dial the peers where
// they are now.
func (m *Member) useIdentity() error {
	m.using.Lock()
	defer m.using.Unlock()
	c, err := credentials(&m.opt, m.identity())
	if err == nil {
		c.Peers = m.peers()
		m.endpoint.Use(c)
		m.expiry.Store(c.Certificate.Leaf.NotAfter.Unix())
	}
	return err
}

func credentials(o *Options, id *identity.Identity) (*identity.Credentials, error) {
	if o.Operator == nil {
		return id.Credentials()
	}
	c, _, err := o.Operator.Load()
	if err == nil {
		c.Peers = id.Peers
	}
	return c, err
}

// prepareCertificate renews the certificate, if due, before the node first contacts its peers.
// Raft applies no log entry without quorum, and an older peer may refuse a dated certificate, so the authority
// is read straight from the local log.
func (m *Member) prepareCertificate() {
	if m.opt.Operator != nil {
		return
	}
	if m.atStart != nil {
		m.logged = m.atStart.State.Authorities
	}
	if err := m.renewCertificate(m.State()); err != nil {
		m.opt.Logger.Warn("cannot check whether the node certificate needs renewal", "err", err)
	}
}

// renewCertificate reissues this node's certificate when a new authority has taken over, or if it
// has the dates that releases up to 0.5.0 gave it. Peers of those releases check them.
func (m *Member) renewCertificate(s *meta.State) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	id := *m.identity()
	leaf, err := x509.ParseCertificate(id.Chain[0])
	if err != nil {
		return err
	}
	current := identity.Fingerprint(id.Chain[len(id.Chain)-1])
	a := issuer(s)
	if a == nil || s.Index < id.Index {
		// The state is stale. Peers trust this node's current authority until the node reports another.
		a = nil
		for _, x := range slices.Concat(s.Authorities, m.logged) {
			if x.Fingerprint == current {
				a = x
			}
		}
	}
	if a == nil || identity.Lasts(leaf) && a.Fingerprint == current {
		return nil
	}
	if id.Chain, err = issue(a, id.Secret, id.Name, leaf.PublicKey); err != nil {
		return err
	}
	m.opt.Logger.Info("node certificate reissued", "authority", a.Fingerprint)
	return m.adopt(&id)
}
