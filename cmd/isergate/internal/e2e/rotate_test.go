package e2e

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/iscsi/pdu"
)

func TestCHAPRotation(t *testing.T) {
	t.Parallel()
	t.Run("standalone", func(t *testing.T) {
		rotateCHAP(t, &nodes{t: t, all: []*gatewayProcess{newGateway(t).start()}})
	})
	t.Run("cluster", func(t *testing.T) { rotateCHAP(t, startNodes(t, "file://"+t.TempDir(), 3, nil, longLease)) })
}

func rotateCHAP(t *testing.T, c *nodes) {
	// Each generation of credentials is a pair of secrets that is derived from its name.
	const old, next, third = "old-generation", "next-generation", "third-generation"
	g := c.all[0]
	secrets := func(forward, mutual string) []string {
		return []string{target, host, "--chap-secret-file", g.secretFile(forward), "--mutual-secret-file", g.secretFile(mutual + "-mutual")}
	}
	add := func(name string) {
		g.run(append([]string{"acl", "add", "--chap-user", "u", "--mutual-user", "m"}, secrets(name, name)...)...)
	}
	rotate := func(forward, mutual string) []string {
		return append([]string{"acl", "rotate"}, secrets(forward, mutual)...)
	}
	options := func(g *gatewayProcess, name string) initiator.Options {
		return initiator.Options{Portal: g.portal, InitiatorName: host, TargetName: target, PingInterval: -1,
			CHAP: &initiator.CHAP{User: "u", Secret: name, TargetUser: "m", TargetSecret: name + "-mutual"}}
	}
	var sessions []*initiator.Session
	// expect waits until every node accepts or refuses a generation, at discovery and at the target.
	expect := func(name string, accepted bool) {
		t.Helper()
		for _, g := range c.all {
			c.until("discovery is decided for "+name, func() bool {
				_, err := initiator.Discover(t.Context(), g.portal, initiator.Options{InitiatorName: host, CHAP: options(g, name).CHAP})
				return (err == nil) == accepted
			})
			s, err := initiator.Dial(t.Context(), options(g, name))
			if accepted && err != nil || !accepted && !refusedWith(err, pdu.LoginAuthFailure) {
				t.Fatalf("login with %s: %v", name, err)
			}
			if accepted {
				t.Cleanup(func() { _ = s.Close() })
				sessions = append(sessions, s)
			}
		}
	}
	alive := func() (n int) {
		for _, s := range sessions {
			if _, err := s.ReportLUNs(t.Context()); err == nil {
				n++
			}
		}
		return n
	}

	g.run("target", "create", target)
	g.fails(exitFailed, "no ACL entry", rotate(next, next)...)
	g.run("acl", "add", target, host)
	g.fails(exitFailed, "does not use CHAP", rotate(next, next)...)
	add(old)
	g.fails(exitUsage, "bytes long", rotate("short", next)...)
	g.fails(exitUsage, "CHAP secret too", rotate(old, next)...)
	g.fails(exitUsage, "both directions", rotate(old+"-mutual", next)...)
	g.run(rotate(next, next)...)
	g.run(rotate(next, next)...) // a retry must not displace the old secret
	wantWords(t, g.try("config", "export", "--passphrase-file", g.secretFile(third)).stderr, "only the new secret")
	g.fails(exitFailed, "in progress", rotate(third, third)...)
	if list := g.run("acl", "list", strings.ToUpper(target)); !strings.Contains(list, "rotating") {
		t.Errorf("acl list:\n%s", list)
	}

	g.kill()
	g.start()
	expect(next, true)
	expect(old, true)
	expect(third, false)
	c.until("the rotation is finished", func() bool { return g.try("acl", "rotate", target, host, "--finish").code == exitOK })
	expect(old, false)
	g.run(rotate(third, third)...)
	expect(third, true)
	g.run(rotate(next, next)...) // back
	expect(next, true)
	if n := alive(); n != len(sessions) {
		t.Errorf("%d of %d sessions survived the rotations", n, len(sessions))
	}

	add(old)
	expect(next, false)
	expect(third, false)
	c.until("acl add has ended the sessions", func() bool { return alive() == 0 })
}
