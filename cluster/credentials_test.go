package cluster

import (
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cluster/identity"
	"github.com/isergate/isergate/cluster/meta"
)

const year = 365 * 24 * time.Hour

// reissueAt gives a stopped node the certificate that a would have issued at the given time.
func (n *node) reissueAt(a *meta.Authority, at time.Time) {
	id, err := identity.Load(n.opt.Dir)
	n.f.must(err)
	key, err := id.Secret.Open(authorityPlace(a.Fingerprint), a.Key)
	n.f.must(err)
	authority, err := identity.LoadAuthority(a.Certificate, key)
	n.f.must(err)
	leaf, err := x509.ParseCertificate(id.Chain[0])
	n.f.must(err)
	id.Chain, err = authority.Issue(id.Name, leaf.PublicKey, at)
	n.f.must(err)
	n.f.must(id.Save(n.opt.Dir))
}

// A cluster in which no certificate is valid regains quorum unaided.
func TestInvalidCertificatesAreReissuedWithoutQuorum(t *testing.T) {
	for name, offset := range map[string]time.Duration{"expired": -year, "not yet valid": year} {
		t.Run(name, func(t *testing.T) {
			inSimulatedTime(t, func(t *testing.T) {
				f := newFarm(t)
				for range 3 {
					f.add().opt.snapshots = 1 << 20 // without a snapshot, a restarted node has no state
				}
				f.must(Init(f.nodes[0].opt, [16]byte{}))
				f.nodes[0].start()
				f.nodes[1].join(f.nodes[0])
				f.nodes[2].join(f.nodes[0])
				f.settled(f.nodes...)
				a := f.nodes[0].member.State().Authorities[0]
				for _, n := range f.nodes {
					n.stop()
					n.reissueAt(a, time.Now().Add(offset))
				}
				for _, n := range f.nodes {
					n.start()
				}
				f.settled(f.nodes...)
				for _, n := range f.nodes {
					if expiry := n.member.Status().CertificateExpiry.UTC(); expiry.Year() != 9999 {
						t.Errorf("the certificate of node %d expires on %v", n.n, expiry)
					}
				}
			})
		})
	}
}

// An authority created while the clock was far ahead is usable, and can be rotated away.
func TestAuthorityFromTheFuture(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 2)
		first := f.nodes[0]
		certificate, key, err := identity.NewAuthority(time.Now().Add(year))
		f.must(err)
		future := &meta.Authority{Fingerprint: identity.Fingerprint(certificate), Certificate: certificate, Created: time.Now().Add(year).UTC()}
		future.Key, err = first.member.Seal(authorityPlace(future.Fingerprint), key)
		f.must(err)
		f.must(first.member.Update(f.ctx, func(s *meta.State) error {
			meta.Put(&s.Authorities, future)
			return nil
		}))
		rotated := func() bool { return len(first.member.State().Authorities) == 1 }
		f.until("the first rotation", rotated)
		f.nodes[1].restart()
		f.add().join(first)
		f.settled(f.nodes...)

		f.must(first.member.RotateAuthority(f.ctx))
		f.until("the second rotation", rotated)
		if first.member.State().Authorities[0].Fingerprint == future.Fingerprint {
			t.Error("the rotation dropped the new authority")
		}
	})
}

func TestUnreachablePeersAreNamed(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		f.nodes[1].stop()
		f.nodes[2].stop()
		both := func(text string) bool {
			return strings.Contains(text, f.address(1)+" (connection refused)") && strings.Contains(text, f.address(2)+" (connection refused)")
		}
		f.until("both addresses in the status", func() bool { return both(f.nodes[0].member.Status().Unreachable) })
		f.until("both addresses in the log", func() bool { return both(f.log.String()) })
		f.nodes[1].start()
		f.nodes[2].start()
		f.until("a clean status", func() bool { return f.nodes[0].member.Status().Unreachable == "" })
	})
}

func TestTokensAndMaintenanceEndByTheGivenDate(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f, date := newFarm(t), func() time.Time { return time.Now().Add(-year) } // the local clock is ahead
		for range 3 {
			f.add().opt.Date = date
		}
		first := f.nodes[0]
		first.opt.Level = meta.LevelFormat5
		f.must(Init(first.opt, [16]byte{}))
		first.start()
		f.nodes[1].join(first)
		f.nodes[2].join(first)
		f.settled(f.nodes...)
		id := f.nodes[2].member.identity().Node
		f.must(first.member.Maintain(f.ctx, id, date().Add(20*heartbeat)))
		_, err := first.member.NewToken(f.ctx, 20*heartbeat, false)
		f.must(err)
		tokens := len(first.member.State().Tokens)
		for _, lasts := range []bool{true, false} {
			time.Sleep(15 * heartbeat)
			if s := first.member.State(); s.Node(id).InMaintenance() != lasts || (len(s.Tokens) == tokens) != lasts {
				t.Fatalf("want them to last: %t; maintenance until %v, %d of %d tokens", lasts, s.Node(id).MaintenanceUntil, len(s.Tokens), tokens)
			}
		}
	})
}
