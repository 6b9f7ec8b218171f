package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/iscsi/pdu"
)

// secretFile returns the path of a file that holds secret.
func (g *gatewayProcess) secretFile(secret string) string {
	g.t.Helper()
	file := filepath.Join(g.dir, secret)
	if err := os.WriteFile(file, []byte(secret), 0o600); err != nil {
		g.t.Fatal(err)
	}
	return file
}

// addCHAP adds an ACL entry with the CHAP user "u".
func (g *gatewayProcess) addCHAP(target, name, secret string) {
	g.t.Helper()
	g.run("acl", "add", target, name, "--chap-user", "u", "--chap-secret-file", g.secretFile(secret))
}

func refusedWith(err error, status pdu.LoginStatus) bool {
	var refused *initiator.LoginError
	return errors.As(err, &refused) && refused.Status == status
}

func TestLoginNames(t *testing.T) {
	t.Parallel()
	need(t, "iscsi-inq")
	const mixed = "iqn.2026-11.com.Example:SQL_data"
	g := newGateway(t).start()
	g.run("volume", "create", "v", "--size", "1MiB", "--target", mixed)
	for _, name := range []string{
		"iqn.1991-05.com.microsoft:WIN-AB12", "iqn.1991-05.com.microsoft:sql_01", "eui.02004567A425678D", "iqn.2008-11.org.linux-kvm:Web 1/a,b",
	} {
		g.run("acl", "add", mixed, name)
		must(t, "iscsi-inq", "-i", name, g.url(mixed, 0))
		o := g.options(overISER, strings.ToUpper(name), strings.ToUpper(mixed))
		s, err := initiator.Dial(t.Context(), o)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		g.run("acl", "remove", mixed, name)
		if _, err := s.OpenLUN(t.Context(), 0); err == nil {
			t.Errorf("%s: the session outlived its ACL entry", name)
		}
		_ = s.Close()
		if _, err := initiator.Dial(t.Context(), o); !refusedWith(err, pdu.LoginForbidden) {
			t.Errorf("%s without an ACL entry: %v", name, err)
		}
	}
	g.run("acl", "add", mixed, "iqn.2008-11.org.linux-kvm:Web1")
	t.Run("QEMU", func(t *testing.T) {
		testtier.System.Need(t, "qemu-system-x86_64")
		must(t, "sh", "-c", `echo quit | qemu-system-x86_64 -name Web1 -M none -display none -monitor stdio -drive "if=none,format=raw,file=$0"`, g.url(mixed, 0))
	})
}

// A host presents the same secret at discovery, at targets with CHAP and at targets without.
func TestLoginWithOneSecret(t *testing.T) {
	t.Parallel()
	need(t, "iscsi-ls", "iscsi-inq")
	const plain, secret, second, foreign = target + "-plain", "the-host-secret", "its-second-secret", "another-hosts-secret"
	for name, settings := range map[string]string{"optional": "", "required": "iscsi:\n  require_discovery_chap: true\n"} {
		t.Run(name, func(t *testing.T) {
			g := newGatewayOn(t, "", smallCache+settings).start()
			g.run("volume", "create", "a", "--size", "1MiB", "--target", target)
			g.run("volume", "create", "b", "--size", "1MiB", "--target", plain)
			g.run("target", "create", target+"-second")
			g.run("acl", "add", plain, host)
			g.addCHAP(target, host, secret)
			g.addCHAP(target+"-second", host, second)
			g.addCHAP(target, host+"2", foreign)

			// libiscsi offers CHAP,None.
			env := []string{"LIBISCSI_CHAP_USERNAME=u", "LIBISCSI_CHAP_PASSWORD=" + secret}
			if r := execute(t, env, "iscsi-ls", "-i", host, "iscsi://"+g.portal); !strings.Contains(r.stdout, plain) {
				t.Errorf("discovery by libiscsi: %+v", r)
			}
			for _, name := range []string{target, plain} {
				if r := execute(t, env, "iscsi-inq", "-i", host, g.url(name, 0)); r.code != 0 {
					t.Errorf("login to %s by libiscsi: %+v", name, r)
				}
			}
			// Without a secret, it skips the security stage.
			if r := execute(t, nil, "iscsi-ls", "-i", host, "iscsi://"+g.portal); strings.Contains(r.stdout, plain) != (settings == "") {
				t.Errorf("discovery by libiscsi without a secret: %+v", r)
			}

			// Our initiator offers either CHAP or None. An empty target stands for discovery.
			for _, c := range []struct {
				target, secret string
				ok             bool
			}{
				{"", secret, true}, {"", second, true}, {"", foreign, false}, {"", "", settings == ""},
				{plain, secret, true}, {plain, foreign, false}, {plain, "", true},
				{target, secret, true}, {target, second, false}, {target, "", false},
			} {
				o := initiator.Options{Portal: g.portal, InitiatorName: host, TargetName: c.target}
				if c.secret != "" {
					o.CHAP = &initiator.CHAP{User: "u", Secret: c.secret, Algorithms: []initiator.CHAPAlgorithm{initiator.CHAPSHA1}}
				}
				var s *initiator.Session
				var err error
				if c.target == "" {
					_, err = initiator.Discover(t.Context(), g.portal, o)
				} else if s, err = initiator.Dial(t.Context(), o); err == nil {
					_ = s.Close()
				}
				if c.ok && err != nil || !c.ok && !refusedWith(err, pdu.LoginAuthFailure) {
					t.Errorf("%+v: %v", c, err)
				}
			}
		})
	}
}

// A hypervisor host opens all its sessions at once, then reinstates them as after a network outage.
func TestLoginStorm(t *testing.T) {
	t.Parallel()
	count := 300
	if testtier.Long.On() {
		count = 1000
	}
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "v", "--size", "64MiB", "--target", target)
	for round := range 2 {
		var connected, done sync.WaitGroup
		connected.Add(count)
		failures := make(chan error, count)
		attach := func(i int) error {
			s, err := initiator.Dial(t.Context(), initiator.Options{
				Portal: g.portal, InitiatorName: host, TargetName: target, ISID: pdu.ISID{0x80, 4: byte(i >> 8), byte(i)}, PingInterval: -1,
				DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
					c, err := new(net.Dialer).DialContext(ctx, network, address)
					connected.Done()
					connected.Wait()
					return c, err
				},
			})
			if err != nil {
				return err
			}
			t.Cleanup(func() { _ = s.Close() })
			l, err := s.OpenLUN(t.Context(), 0)
			if err != nil {
				return err
			}
			const blocks = 16
			want, got := bytes.Repeat([]byte{byte(round + 1), byte(i)}, blocks*256), make([]byte, blocks*512)
			cdb := func(op byte) []byte { return []byte{op, 4: byte(i * blocks >> 8), byte(i * blocks), 8: blocks, 0} }
			if _, err := l.Do(t.Context(), cdb(0x2A), want, nil); err != nil {
				return err
			}
			if _, err := l.Do(t.Context(), cdb(0x28), nil, got); err != nil || !bytes.Equal(got, want) {
				return errors.Join(err, errors.New("the data was not read back"))
			}
			return nil
		}
		for i := range count {
			done.Go(func() {
				if err := attach(i); err != nil {
					failures <- err
				}
			})
		}
		done.Wait()
		if n := len(failures); n > 0 {
			t.Fatalf("round %d: %d of %d sessions failed, the first with: %v", round, n, count, <-failures)
		}
	}
	// libiscsi must cope with the reduced offer that a late session gets.
	need(t, "qemu-io")
	must(t, "qemu-io", "-f", "raw", "-c", "write -P 7 32M 1M", "-c", "read -P 7 32M 1M", g.url(target, 0))
}

func TestLoginLimitsAreLogged(t *testing.T) {
	t.Parallel()
	g := newGatewayOn(t, "", smallCache+"iscsi:\n  max_sessions: 4\n  max_logins: 16\n", "--open").start()
	g.run("target", "create", target)
	for i := range 5 {
		s, err := initiator.Dial(t.Context(), initiator.Options{Portal: g.portal, InitiatorName: host, TargetName: target})
		if err == nil {
			defer s.Close()
		}
		if refusedWith(err, pdu.LoginOutOfResources) != (i == 4) {
			t.Fatalf("session %d: %v", i, err)
		}
	}
	for range 9 {
		c, err := net.Dial("tcp", g.portal)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	for _, want := range []string{"too many sessions: the limit is 4", "limit=16 limit_per_address=8"} {
		for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
			if text, _ := os.ReadFile(g.dir + "/log"); strings.Contains(string(text), want) {
				break
			} else if time.Now().After(deadline) {
				t.Fatalf("the log lacks %q", want)
			}
		}
	}
}

func TestLoginAtTheTargetLimit(t *testing.T) {
	t.Parallel()
	need(t, "iscsi-inq")
	g := newGateway(t, "--open").start()
	g.stop()
	store, err := catalog.OpenFile(g.data())
	if err == nil {
		_, err = store.Update(func(s *catalog.State) error {
			for i := range catalog.MaxVolumes - 1 {
				s.Targets = append(s.Targets, catalog.Target{Name: fmt.Sprint(target, i)})
			}
			return nil
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	g.start()
	g.run("volume", "create", "v", "--size", "1MiB", "--target", target)
	g.fails(exitFailed, "limit of 4096 targets", "target", "create", target+"-more")
	must(t, "iscsi-inq", g.url(target, 0))
	var listed []api.Target
	g.json(&listed, "target", "list")
	found, err := initiator.Discover(t.Context(), g.portal, initiator.Options{InitiatorName: host})
	if err != nil || len(found) != catalog.MaxVolumes || len(listed) != catalog.MaxVolumes {
		t.Errorf("%d targets listed, %d discovered: %v", len(listed), len(found), err)
	}
}

// A node of the first release could change nothing if the catalogue held a name that it rejects.
func TestRollingUpgradeDefersNewNames(t *testing.T) {
	released := releasedBinary(t)
	t.Parallel()
	c := startNodes(t, "file://"+t.TempDir(), 3, nil, func(g *gatewayProcess) { g.program = released })
	first, last := c.all[0], c.all[2]
	first.run("target", "create", target)
	first.addCHAP(target, host+"2", "the-first-secret")
	for _, g := range c.all {
		g.stop()
		g.program = binary
		g.start()
		if g == last {
			break
		}
		c.until("the name is refused", func() bool {
			return strings.Contains(g.try("acl", "add", target, host+"_1").stderr, "upgrade is incomplete")
		})
		g.fails(exitFailed, "upgrade is incomplete", "acl", "rotate", target, host+"2", "--chap-secret-file", g.secretFile("the-second-secret"))
		c.until("the old node makes a change", func() bool { return last.try("acl", "add", target, host).code == exitOK })
	}
	c.until("the name is accepted", func() bool { return first.try("acl", "add", target, host+"_1").code == exitOK })
}
