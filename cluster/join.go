package cluster

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cluster/identity"
	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/cluster/meta"
)

// maxJoins bounds the applications that a member looks at at once: strangers can send them, and each costs a question to the leader.
const maxJoins = 4

// joinProtocol is spoken before the parties know which group they are in.
const joinProtocol = "isergate-join"

// application is what a node sends that wants to join.
type application struct {
	Token   uuid.UUID       `json:"token"`
	Secret  identity.Secret `json:"secret"`
	Node    uuid.UUID       `json:"node"`
	Server  uuid.UUID       `json:"server"`
	Address string          `json:"address"`
	Zone    string          `json:"zone"`
	Portals []meta.Portal   `json:"portals"`
	Knows   uint8           `json:"knows"`
	Request []byte          `json:"request"` // for a certificate, PKCS 10: it proves that the node has the key; none if the operator issues certificates
	// Releases up to 0.3.0 neither send nor read these.
	Bucket  Bucket `json:"bucket,omitzero"`
	Witness bool   `json:"witness,omitempty"`
	// Releases up to 0.4.0 ignore this.
	Replace string `json:"replace,omitempty"`
}

// admission is the answer.
type admission struct {
	known
	Group  uuid.UUID       `json:"group"`
	Name   string          `json:"name"`
	Secret identity.Secret `json:"secret"`
	Chain  [][]byte        `json:"chain"`
}

// NewToken returns a token with which a node can join, as text. It is good for so long, for one node unless it is reusable. It is a secret.
func (m *Member) NewToken(ctx context.Context, validity time.Duration, reusable bool) (string, error) {
	t, record, err := m.newToken(validity)
	if err != nil {
		return "", err
	}
	record.Reusable = reusable
	if err := m.Update(ctx, func(s *meta.State) error { meta.Put(&s.Tokens, new(*record)); return nil }); err != nil {
		return "", err
	}
	return t.Text()
}

// newToken returns a token, and the record that makes it valid.
func (m *Member) newToken(validity time.Duration) (*identity.Token, *meta.Token, error) {
	c, err := credentials(&m.opt, m.identity())
	if err != nil {
		return nil, nil, err
	}
	var addresses []string
	for _, p := range c.Peers {
		addresses = append(addresses, p.Address)
	}
	chain := c.Certificate.Certificate
	t := identity.NewToken(identity.Fingerprint(chain[len(chain)-1]), addresses)
	return t, &meta.Token{ID: t.ID, Hash: t.Hash(), Expires: m.opt.Date().Add(validity).UTC()}, nil
}

// validToken returns the record of a token that a node may use now. The node that has used it may repeat that.
func (m *Member) validToken(s *meta.State, id uuid.UUID, secret identity.Secret, node uuid.UUID) (*meta.Token, error) {
	if t := s.Token(id); t != nil && (&identity.Token{Secret: secret}).Matches(t.Hash) && !m.opt.Date().After(t.Expires) {
		if t.UsedBy == uuid.Nil || t.UsedBy == node || t.Reusable {
			return t, nil
		}
	}
	return nil, refuseJoin("the token is unknown, used or expired: create a new one")
}

func refuseJoin(format string, args ...any) error {
	return meta.Refusal("cluster: refused: "+fmt.Sprintf(format, args...), false)
}

// Join makes this node a member of the cluster that has issued the token. It may be called again until it succeeds, with the same token too. A node that was a member before, and
// whose directory still has its identity, comes back as the same node; its old log is deleted. Node is the identity of a node that has none yet; zero means a new one.
func Join(ctx context.Context, o Options, node uuid.UUID, token string) error {
	if err := o.Validate(); err != nil {
		return err
	}
	o.ensureDefaults()
	t, err := identity.ParseToken(token)
	if err != nil {
		return err
	}
	id, certificate, err := o.applicant(node)
	if err != nil {
		return err
	}
	server, s, err := newServer(o.Dir)
	if err != nil {
		return err
	}
	if err := s.Close(); err != nil {
		return err
	}
	a := application{Token: t.ID, Secret: t.Secret, Node: id.Node, Server: server, Address: o.Advertise, Zone: o.Zone, Portals: o.Portals, Knows: meta.SupportedLevel(), Bucket: o.Bucket, Witness: o.Witness, Replace: o.Replace}
	if certificate == nil {
		key, err := x509.ParsePKCS8PrivateKey(id.Key)
		if err != nil {
			return fmt.Errorf("cluster: %w", err)
		}
		if a.Request, err = x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key); err != nil {
			return fmt.Errorf("cluster: %w", err)
		}
	}
	var in *admission
	var errs []error
	for _, address := range t.Addresses {
		if in, err = apply(ctx, address, t.Authority, certificate, &a); err == nil || errors.Is(err, meta.ErrRefused) {
			break
		}
		errs = append(errs, err)
	}
	if in == nil {
		_ = os.RemoveAll(serverDir(o.Dir, server))
		if errors.Is(err, meta.ErrRefused) {
			return err
		}
		return fmt.Errorf("%w: %w", ErrUnavailable, errors.Join(errs...))
	}
	old := id.Server
	id.Server, id.Group, id.Name, id.Secret, id.Chain = server, in.Group, in.Name, in.Secret, in.Chain
	id.Roots, id.Peers, id.Index = in.Roots, in.Peers, in.Index
	if err := id.Save(o.Dir); err != nil {
		return err
	}
	if old != uuid.Nil {
		_ = os.RemoveAll(serverDir(o.Dir, old))
	}
	return nil
}

// applicant returns who wants to join, from the directory or new. Who it is is on disk before anybody else hears of it. The certificate is the operator's, if there is one.
func (o *Options) applicant(node uuid.UUID) (*identity.Identity, *tls.Certificate, error) {
	id, err := identity.Load(o.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		if node == uuid.Nil {
			node = uuid.New()
		}
		id, err = &identity.Identity{Node: node}, os.MkdirAll(o.Dir, 0o700)
	}
	if err != nil {
		return nil, nil, err
	}
	if o.Operator != nil {
		c, _, err := o.Operator.Load()
		if err != nil {
			return nil, nil, err
		}
		return id, &c.Certificate, id.Save(o.Dir)
	}
	if id.Key == nil {
		if _, id.Key, err = identity.NewKey(); err != nil {
			return nil, nil, err
		}
	}
	return id, nil, id.Save(o.Dir)
}

// apply sends an application to one member.
func apply(ctx context.Context, address, authority string, certificate *tls.Certificate, a *application) (*admission, error) {
	var in admission
	if err := askOpenly(ctx, address, "/join", authority, certificate, a, &in); err != nil {
		return nil, err
	} else if in.Group == uuid.Nil {
		return nil, fmt.Errorf("cluster: %s: invalid response", address)
	}
	return &in, nil
}

// askOpenly sends a request of a machine that is not a member.
func askOpenly(ctx context.Context, address, path, authority string, certificate *tls.Certificate, request, answer any) error {
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return link.DialOpen(ctx, address, joinProtocol, authority, certificate)
		},
	}}
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://cluster"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := client.Do(r)
	if err != nil {
		return cmp.Or(errors.Unwrap(err), err) // without the URL, which names no host
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, 16<<20))
	switch {
	case err != nil:
		return err
	case response.StatusCode == http.StatusForbidden:
		return meta.Refusal(string(bytes.TrimSpace(text)), false)
	case response.StatusCode == http.StatusNotFound:
		return refuseJoin("the node at %s runs an older release: upgrade it first", address)
	case response.StatusCode != http.StatusOK:
		return fmt.Errorf("cluster: %s: %.200s", response.Status, text)
	}
	if err := json.Unmarshal(text, answer); err != nil {
		return fmt.Errorf("cluster: %s: invalid response: %w", address, err)
	}
	return nil
}

// admit answers a node that wants to join. It answers when the node has its place in Raft, so that nobody waits for it in vain.
func (m *Member) admit(w http.ResponseWriter, r *http.Request) {
	var a application
	m.answerOpenly(w, r, &a, func(ctx context.Context) (any, error) {
		in, err := m.let(ctx, &a, r.Context().Value(peerKey{}).(*link.Conn).ConnectionState().PeerCertificates)
		m.joinLog.Do(func() {
			m.opt.Logger.Info("join request", "applicant", a.Node, "address", a.Address, "remote", r.RemoteAddr, "err", err)
		})
		return in, err
	})
}

// errLeased means that a node which wants to join again has only just stopped, or is still running.
var errLeased = errors.New("cluster: the node holds a lease")

// let lets a node in, if its token is good.
func (m *Member) let(ctx context.Context, a *application, shown []*x509.Certificate) (*admission, error) {
	var replaced *meta.Node
	if a.Replace != "" {
		s, err := m.Current(ctx)
		if err == nil {
			_, err = m.validToken(s, a.Token, a.Secret, a.Node) // a stranger learns no names
		}
		if err == nil {
			replaced, err = m.findReplaced(ctx, a.Replace, a.Node)
		}
		if err != nil {
			return nil, err
		}
	}
	var wrongBucket error // revealed only to the holder of a token
	if m.opt.CheckBucket != nil && a.Bucket.URL != "" {
		wrongBucket = m.opt.CheckBucket(m, a.Bucket)
	}
	var n meta.Node
	var public any
	enter := func(s *meta.State) error {
		known, err := m.validToken(s, a.Token, a.Secret, a.Node)
		if err != nil {
			return err
		}
		if a.Node == uuid.Nil || a.Server == uuid.Nil || a.Address == "" {
			return refuseJoin("incomplete join request")
		}
		n = meta.Node{ID: a.Node, Name: a.Node.String(), State: meta.Joining}
		if len(s.Authorities) == 0 {
			if len(shown) == 0 || len(shown[0].DNSNames) == 0 {
				return refuseJoin("the cluster uses an external certificate authority, and the node presented no certificate")
			}
			n.Name = shown[0].DNSNames[0]
		} else {
			request, err := x509.ParseCertificateRequest(a.Request)
			if err != nil || request.CheckSignature() != nil {
				return refuseJoin("the node did not prove possession of its key")
			}
			public = request.PublicKey
			if n.Key, err = identity.KeyHash(public); err != nil {
				return err
			}
		}
		if was := s.Node(a.Node); was != nil {
			if !bytes.Equal(was.Key, n.Key) || was.Name != n.Name || was.State == meta.Gone {
				return refuseJoin("node identity %s is or was used by another node", a.Node)
			}
			if l := s.Lease(a.Node); l != nil && !l.Expired {
				return errLeased
			}
			n = *was
		} else if wrongBucket != nil { // a former member may hold the last copy of a volume
			return refuseJoin("%v", wrongBucket)
		}
		if n.Witness = a.Witness; n.Witness && s.Level < meta.LevelFormat5 {
			return refuseJoin(`a witness needs format level %d: run "isergate upgrade finalize" first`, meta.LevelFormat5)
		}
		n.Server, n.Address, n.Zone, n.Portals, n.Knows = a.Server, a.Address, a.Zone, a.Portals, a.Knows
		meta.Put(&s.Nodes, &n)
		used := *known
		used.UsedBy = a.Node
		meta.Put(&s.Tokens, &used)
		return beginReplacement(s, &n, replaced)
	}
	err := m.Update(ctx, enter)
	for errors.Is(err, errLeased) {
		if err = m.awaitVacancy(ctx, a.Node); err == nil {
			err = m.Update(ctx, enter)
		}
	}
	if err != nil {
		return nil, err
	}
	if err := m.placed(ctx, a); err != nil {
		return nil, err
	}
	s, id := m.State(), m.identity()
	in := &admission{known: knownFrom(s), Group: m.group, Name: n.Name, Secret: id.Secret}
	if public != nil {
		if in.Chain, err = issue(issuer(s), id.Secret, n.Name, public); err != nil {
			return nil, err
		}
	}
	return in, nil
}

// placed waits until the server of a new node, and no other of that node, is part of Raft.
func (m *Member) placed(ctx context.Context, a *application) error {
	for {
		if e := m.engine.Load(); e != nil {
			servers := e.raft.GetConfiguration().Configuration().Servers
			if i := slices.IndexFunc(servers, func(x raft.Server) bool { return string(x.Address) == a.Node.String() }); i >= 0 && string(servers[i].ID) == a.Server.String() {
				return nil
			}
		}
		select {
		case <-time.After(m.opt.Heartbeat / 8):
		case <-ctx.Done():
			return fmt.Errorf("%w: the node is not a Raft member yet", ErrUnavailable)
		}
	}
}
