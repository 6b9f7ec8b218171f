package cluster

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/identity"
	"github.com/isergate/isergate/cluster/meta"
)

func TestTokens(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 1)
		first := f.nodes[0]
		token := func(validity time.Duration, reusable bool) string {
			t.Helper()
			text, err := first.member.NewToken(f.ctx, validity, reusable)
			f.must(err)
			return text
		}
		refused := func(what string, n *node, text string) {
			t.Helper()
			if err := f.apply(n.opt, uuid.Nil, text); !errors.Is(err, meta.ErrRefused) {
				t.Errorf("%s: %v", what, err)
			}
			if _, err := Open(n.opt); !errors.Is(err, ErrNoMember) {
				t.Errorf("%s, and opened: %v", what, err)
			}
		}
		once, many := token(time.Hour, false), token(time.Hour, true)
		b, c, d := f.add(), f.add(), f.add()
		refused("too old", b, token(-time.Second, true))

		// The first attempt ends too early: it can be repeated, by the same node.
		f.admit(b.opt, once)
		f.admit(b.opt, once)
		refused("used", c, once)
		f.admit(c.opt, many)
		f.admit(d.opt, many)
		for _, n := range f.nodes[1:] {
			n.start()
		}
		f.settled(f.nodes...)

		e := f.add()
		for what, text := range map[string]string{"nothing": "", "half": once[:len(once)/2], "something else": "isergate-join-1-abc"} {
			if err := Join(f.ctx, e.opt, uuid.Nil, text); !errors.Is(err, identity.ErrToken) {
				t.Errorf("%s as a token: %v", what, err)
			}
		}
		// Whoever answers at the address was not issued by authority that the token names: it does not get to see the token's secret.
		stolen, err := identity.ParseToken(many)
		f.must(err)
		stolen.Authority = strings.Repeat("0", 64)
		text, err := stolen.Text()
		f.must(err)
		if err := Join(f.ctx, e.opt, uuid.Nil, text); !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), "was not issued by authority") {
			t.Errorf("another authority: %v", err)
		}
		// A guess of the secret.
		stolen, err = identity.ParseToken(many)
		f.must(err)
		stolen.Secret[3] ^= 1
		text, err = stolen.Text()
		f.must(err)
		refused("guessed", e, text)
	})
}

// TestRotateAuthority changes the authority while one node is away. It is waited for.
func TestRotateAuthority(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		old := f.nodes[0].member.State().Authorities[0].Fingerprint
		away := f.nodes[2]
		away.stop()
		f.must(f.nodes[1].member.RotateAuthority(f.ctx))
		if err := f.nodes[1].member.RotateAuthority(f.ctx); !errors.Is(err, meta.ErrRefused) {
			t.Errorf("twice at once: %v", err)
		}
		revision := f.nodes[0].member.State().Index
		f.until("some renewals", func() bool { return f.nodes[0].member.State().Index > revision+10 })
		if got := len(f.nodes[0].member.State().Authorities); got != 2 {
			t.Fatalf("%d authorities while a node does not know the new one", got)
		}
		away.start()
		f.until("the old authority has gone", func() bool {
			return !slices.ContainsFunc(f.nodes, func(n *node) bool {
				s, id := n.member.State(), n.member.identity()
				return len(s.Authorities) != 1 || s.Authorities[0].Fingerprint == old || len(id.Roots) != 1 || identity.Fingerprint(id.Chain[1]) == old
			})
		})
		for _, n := range f.nodes { // with what is on disk now
			n.restart()
		}
		f.settled(f.nodes...)
		f.add().join(f.nodes[0])
	})
}

// TestOperatorsCertificates runs a cluster that issues none itself.
func TestOperatorsCertificates(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := newFarm(t)
		root, key, err := identity.NewAuthority(time.Now())
		f.must(err)
		authority, err := identity.LoadAuthority(root, key)
		f.must(err)
		write := func(n *node, name string) {
			t.Helper()
			signer, private, err := identity.NewKey()
			f.must(err)
			chain, err := authority.Issue(name, signer.Public(), time.Now())
			f.must(err)
			f.must(os.MkdirAll(n.opt.Dir, 0o700))
			file := func(name, kind string, der []byte) string {
				path := filepath.Join(n.opt.Dir, name)
				f.must(os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
				return path
			}
			n.opt.Operator = &identity.Files{Certificate: file("crt", "CERTIFICATE", chain[0]), Key: file("key", "PRIVATE KEY", private), Authorities: file("ca", "CERTIFICATE", root)}
		}
		a, b, c, impostor := f.add(), f.add(), f.add(), f.add()
		for n, name := range map[*node]string{a: "a.example.com", b: "b.example.com", c: "c.example.com", impostor: "a.example.com"} {
			write(n, name)
		}
		f.must(Init(a.opt, uuid.Nil))
		a.start()
		b.join(a)
		c.join(a)
		f.settled(a, b, c)
		f.must(c.set("a", "1"))
		if got := len(a.member.State().Authorities); got != 0 {
			t.Errorf("%d authorities", got)
		}
		token, err := a.member.NewToken(f.ctx, time.Hour, true)
		f.must(err)
		if err := f.apply(impostor.opt, uuid.Nil, token); !errors.Is(err, meta.ErrRefused) {
			t.Errorf("with another node's name: %v", err)
		}
		bare := f.add()
		if err := f.apply(bare.opt, uuid.Nil, token); !errors.Is(err, meta.ErrRefused) {
			t.Errorf("without a certificate: %v", err)
		}
		write(b, "b.example.com") // renewed by the operator
		b.restart()
		f.settled(a, b, c)
	})
}

func TestStreamsAndDrain(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		a, b := f.nodes[0], f.nodes[1]
		sa, err := a.member.Stream("data")
		f.must(err)
		sb, err := b.member.Stream("data")
		f.must(err)
		go func() {
			if c, err := sb.Accept(); err == nil {
				_, _ = io.WriteString(c, "hello")
				c.Close()
			}
		}()
		c, err := sa.Dial(f.ctx, b.member.ID())
		f.must(err)
		if text, err := io.ReadAll(c); err != nil || string(text) != "hello" {
			t.Errorf("%q, %v", text, err)
		}

		// Nobody speaks for another node.
		leader := f.leader(f.nodes...)
		other := without(f.nodes, leader)[0].member
		forged, err := (&meta.Command{ID: uuid.New(), By: leader.member.ID(), Renew: &meta.Renew{Length: time.Second}}).Encode()
		f.must(err)
		if err := other.post(f.ctx, leader.member.ID(), "/command", forged, new(answer)); err == nil || !strings.Contains(err.Error(), "command not permitted") {
			t.Errorf("a command in another's name: %v", err)
		}

		v := f.volume("v", a, b, f.nodes[2])
		f.must(a.member.Drain(f.ctx, a.member.ID(), true))
		var cfg *meta.Configuration
		var heir uuid.UUID
		f.agreed("the owner hands over", func() error {
			s := a.member.State()
			cfg = s.Configuration(v)
			heir = s.Successor(cfg, s.Owned())
			return f.owner(cfg).member.TakeOver(f.ctx, meta.Move{Volume: v, Version: cfg.Version, Owner: heir})
		})
		f.must(a.member.Drain(f.ctx, a.member.ID(), false))
		f.until("all see it", func() bool {
			return !slices.ContainsFunc(f.nodes, func(n *node) bool {
				votes := 0
				for _, x := range n.member.Nodes() {
					if x.Voter {
						votes++
					}
					if x.State != meta.Up || x.Lease == nil {
						return true
					}
				}
				c := n.member.State().Configuration(v)
				return votes != 3 || c == nil || c.Epoch <= cfg.Epoch || c.Epoch == cfg.Epoch+1 && c.Owner != heir
			})
		})
		ctx, cancel := context.WithCancel(f.ctx)
		cancel()
		if _, err := a.member.Watch(ctx, 1<<60); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
}

// TestCertificateIsRenewed begins with one that has little time left.
func TestCertificateIsRenewed(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 1)
		n := f.nodes[0]
		n.stop()
		id, err := identity.Load(n.opt.Dir)
		f.must(err)
		private, err := id.Secret.Open(authorityPlace(identity.Fingerprint(id.Roots[0])), n.member.State().Authorities[0].Key)
		f.must(err)
		authority, err := identity.LoadAuthority(id.Roots[0], private)
		f.must(err)
		left := func(id *identity.Identity) time.Duration {
			leaf, err := x509.ParseCertificate(id.Chain[0])
			f.must(err)
			return time.Until(leaf.NotAfter)
		}
		leaf, err := x509.ParseCertificate(id.Chain[0])
		f.must(err)
		id.Chain, err = authority.Issue(id.Name, leaf.PublicKey, time.Now().Add(-identity.NodeValidity*3/4))
		f.must(err)
		f.must(id.Save(n.opt.Dir))
		n.start()
		f.until("a new certificate", func() bool {
			id, err := identity.Load(n.opt.Dir)
			f.must(err)
			return left(id) > identity.NodeValidity/2
		})
	})
}
