package gateway

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/cluster/identity"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/sitesetup"
	"github.com/isergate/isergate/internal/testtier"
)

// fetchSetup is "isergate cluster token --keys" on from, and the first step of "isergate init --join".
func (n *simNode) fetchSetup(from *simNode, replace string) (SiteSetup, error) {
	ctx := n.site.w.t.Context()
	token, err := from.client.NewToken(ctx, api.NewToken{Keys: true})
	if err != nil {
		return SiteSetup{}, err
	}
	return FetchSiteSetup(ctx, token.Token, Applicant{Address: n.cfg.Cluster.Listen, Replace: replace})
}

// initToReplace is "isergate init --join --replace" on a wiped node.
func (n *simNode) initToReplace(from *simNode, id string) error {
	s, err := n.fetchSetup(from, id)
	if err != nil {
		return err
	}
	if s.Replaced != nil {
		s.JoinToken += "\n" + s.Replaced.ID
	}
	n.cfg.Cluster.TokenFile = filepath.Join(n.site.dir, n.name+".token")
	return os.WriteFile(n.cfg.Cluster.TokenFile, []byte(s.JoinToken), 0o600)
}

// whole returns an error until a node has joined, and the cluster has no other nodes than the site.
func (n *simNode) whole() error {
	c, err := n.client.Cluster(n.site.w.t.Context())
	if err == nil && (!c.Member || c.JoinPending != "" || len(c.Nodes) != len(n.site.nodes)) {
		err = fmt.Errorf("node %s has not replaced the old one: %+v", n.name, c)
	}
	return err
}

func (n *simNode) healthy() error {
	h, err := n.client.Health(n.site.w.t.Context())
	if err == nil && h.Verdict != api.SeverityOK {
		err = fmt.Errorf("%+v", h.Problems)
	}
	return err
}

func TestReplacementCanBeInterrupted(t *testing.T) {
	moments := []time.Duration{3, 30, 1500, 0, 10, 300, 4000, 20000}
	for _, after := range moments[:testtier.Long.Pick(testtier.System.Pick(1, 3), len(moments))] {
		for _, wiped := range []bool{false, true} {
			runWorld(t, 1, func(w *simWorld) {
				t := w.t
				site, d, nodes := replicatedDisk(w)
				n, live := nodes[0], nodes[1]
				n.wipe()
				noError(t, retrySimulated(func() error { return n.initToReplace(live, n.name) }))
				noError(t, n.start())
				time.Sleep(after * time.Millisecond)
				if n.crash(); wiped {
					n.wipe()
					noError(t, retrySimulated(func() error { return n.initToReplace(live, n.name) }))
				}
				noError(t, n.start())
				if err := retrySimulated(n.whole); err != nil {
					t.Fatalf("after %dms, wiped %t: %v\n%s", after, wiped, err, w.logs())
				}
				noError(t, retrySimulated(n.healthy))
				noError(t, retrySimulated(site.redundant))
				n.mustServe(d, 'a')
				if settings := n.gateway().member.Raft.State().Settings; strings.Contains(briefly(settings), "replaced/") {
					t.Errorf("after %dms: %s", after, briefly(settings))
				}
			})
		}
	}
}

// Each attempt is admitted, and loses its disk before it has removed the earlier ones. The attempts
// have not published a name by then, but they all have the old node's address.
func TestReplacementCanBeInterruptedRepeatedly(t *testing.T) {
	for _, byAddress := range []bool{true, false} {
		runWorld(t, 1, func(w *simWorld) {
			t := w.t
			site, d, nodes := replicatedDisk(w)
			n, live := nodes[0], nodes[1]
			old := either(byAddress, n.cfg.Cluster.Listen, n.name)
			for members := len(nodes) + 1; members <= len(nodes)+3; members++ {
				n.wipe()
				noError(t, retrySimulated(func() error { return n.initToReplace(live, old) }))
				noError(t, n.start())
				for end := time.Now().Add(time.Minute); len(live.gateway().member.Raft.State().Nodes) < members; time.Sleep(time.Millisecond) {
					if time.Now().After(end) {
						t.Fatalf("member %d was not admitted\n%s", members, w.logs())
					}
				}
			}
			noError(t, retrySimulated(n.whole))
			noError(t, retrySimulated(site.redundant))
			n.mustServe(d, 'a')
		})
	}
}

// The new node loses its disk at the moment at which it has removed the old one.
func TestReplacedNameIsNeverUnknown(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		shortLease := func(c *config.Config) { c.Cluster.Lease = config.InitLease }
		t, site := w.t, w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 3, configure: shortLease})
		n, live := site.nodes[2], site.nodes[0]
		time.Sleep(recordDelay)
		for range 3 {
			old := n.gateway().catalog.State().Node
			n.wipe()
			noError(t, retrySimulated(func() error { return n.initToReplace(live, n.name) }))
			noError(t, n.start())
			for end := time.Now().Add(10 * time.Second); live.gateway().member.Raft.State().Node(old).State != meta.Gone; time.Sleep(time.Millisecond) {
				if time.Now().After(end) {
					t.Fatalf("the old node was not removed\n%s", w.logs())
				}
			}
		}
		noError(t, retrySimulated(n.whole))
	})
}

// A server gets a new disk, and keeps its configuration.
func TestMemberWithANewDiskIsNotHealthy(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, ctx := w.t, w.t.Context()
		_, d, nodes := replicatedDisk(w)
		time.Sleep(recordDelay)
		n := nodes[0]
		n.wipe()
		noError(t, n.start())
		if err := n.healthy(); err == nil || !strings.Contains(err.Error(), "--replace") || n.gateway().unready(nil) == "" {
			t.Fatalf("the empty node: %v", err)
		}
		join := func(replace string) error {
			token, err := nodes[1].client.NewToken(ctx, api.NewToken{})
			return errors.Join(err, n.client.JoinCluster(ctx, api.JoinCluster{Token: token.Token, Replace: replace}))
		}
		time.Sleep(10 * time.Second)
		wantRefusal(t, join(nodes[2].name), "is running")
		wantRefusal(t, join("nosuch"), "no node")
		noError(t, join(n.name))
		noError(t, retrySimulated(n.whole))
		noError(t, retrySimulated(n.healthy))
		n.mustServe(d, 'a')
	})
}

// The node to replace has the only copy of a volume, and comes back.
func TestReplacementKeepsTheLastCopy(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, ctx := w.t, w.t.Context()
		site, d, nodes := replicatedDisk(w)
		old, id := nodes[0], nodes[0].name
		site.link(site.options.bucket).cut("")
		raft := old.gateway().member.Raft
		noError(t, raft.Update(ctx, func(s *meta.State) error {
			v := *s.Volumes[0]
			v.Copies = 1
			meta.Put(&s.Volumes, &v)
			return nil
		}))
		noError(t, retrySimulated(func() error {
			return either(len(raft.State().Configurations[0].Replicas) == 1, nil, errors.New("several copies"))
		}))
		d.mustFill('b')
		old.crash()
		n := site.addNode()
		site.link(site.options.bucket).heal()
		noError(t, retrySimulated(func() error { return n.initToReplace(nodes[1], id) }))
		noError(t, n.start())
		time.Sleep(2 * time.Minute)
		if c, err := n.client.Cluster(ctx); err != nil || len(c.Nodes) != 4 || n.healthy() == nil {
			t.Fatalf("%+v, %v", c, err)
		}
		noError(t, old.start())
		site.nodes = slices.DeleteFunc(site.nodes, func(x *simNode) bool { return x == old })
		noError(t, retrySimulated(n.whole))
		d.mustHoldAt(n, 'b')
	})
}

func TestTokenHandsOutKeysOnce(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, ctx, o := w.t, w.t.Context(), sharedKey
		o.bucket, o.nodes = w.newBucket("first"), 3
		site := w.newSite("a", o)
		n := site.nodes[1]
		token := func(r api.NewToken) string {
			out, err := n.client.NewToken(ctx, r)
			noError(t, err)
			return out.Token
		}
		fetch := func(token, replace string) (SiteSetup, error) {
			return FetchSiteSetup(ctx, token, Applicant{Address: "192.0.2.9:3262", Replace: replace})
		}

		once := token(api.NewToken{Keys: true})
		wantRefusal(t, errorOf(fetch(once, "nosuch")), "no node")
		wantRefusal(t, errorOf(fetch(once, "a1")), "is running")
		wantRefusal(t, errorOf(FetchSiteSetup(ctx, once, Applicant{Address: site.nodes[2].cfg.Cluster.Listen})), "--replace a3")
		wantRefusal(t, errorOf(FetchSiteSetup(ctx, once, Applicant{Name: "a2", Address: "192.0.2.9:3262"})), "has that name")
		remote, _ := identity.NewToken("", []string{"192.0.2.1:3262"}).Text() // refused before any connection
		wantRefusal(t, errorOf(FetchSiteSetup(ctx, remote, Applicant{Address: "127.0.0.1:3262"})), "cannot reach")
		var got atomic.Pointer[SiteSetup]
		var all sync.WaitGroup
		for range 4 {
			all.Go(func() {
				if s, err := fetch(once, ""); err == nil && got.Swap(&s) != nil {
					t.Error("the token has worked twice")
				}
			})
		}
		all.Wait()
		if s := got.Load(); s == nil || string(s.Files[sitesetup.MasterKey]) != o.keys[0] || !strings.Contains(s.Settings, o.bucket.url) {
			t.Fatalf("%+v", s)
		}
		wantRefusal(t, errorOf(fetch(got.Load().JoinToken, "")), "does not hand out keys")
		wantRefusal(t, errorOf(fetch(token(api.NewToken{}), "")), "does not hand out keys")
		wantRefusal(t, errorOf(fetch(once[:len(once)/2], "")), "truncated")

		if usual, err := n.client.NewToken(ctx, api.NewToken{Keys: true}); err != nil || time.Until(usual.Expires) > 10*time.Minute {
			t.Errorf("the token lasts until %s: %v", usual.Expires, err)
		}
		late := token(api.NewToken{Keys: true, ValidSeconds: 10})
		time.Sleep(11 * time.Second)
		wantRefusal(t, errorOf(fetch(late, "")), "expired")
		wantHandouts(t, n)
		wantRefusal(t, errorOf(n.client.NewToken(ctx, api.NewToken{Keys: true, Reusable: true})), "works once")
		wantRefusal(t, errorOf(n.client.NewToken(ctx, api.NewToken{Keys: true, ValidSeconds: 7200})), "1 hour")
		peer := site.nodes[0].gateway()
		if _, err := peer.NewToken(ctx, api.NewToken{Keys: true}); api.CodeOf(err) != api.CodeForbidden {
			t.Errorf("without the socket: %v", err)
		}
	})
}

func TestDifferingSettingsAreOneProblem(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, o := w.t, sharedKey
		o.bucket, o.nodes = w.newBucket("first"), 3
		site := w.newSite("a", o)
		n, same := site.nodes[2], site.nodes[2].cfg
		want := func(severity api.Severity, parts ...string) {
			t.Helper()
			p := problemOf(t, site.nodes[0].gateway(), api.ProblemSettingsDiffer)
			if p == nil && severity == api.SeverityOK {
				return
			}
			if p == nil || p.Severity != severity || strings.Contains(p.Detail, "secret") || slices.ContainsFunc(parts, func(s string) bool { return !strings.Contains(p.Detail, s) }) {
				t.Fatalf("%+v", p)
			}
		}
		want(api.SeverityOK)
		n.cfg.Webhook = config.Webhook{URL: "http://192.0.2.1/secret"}
		noError(t, n.reload())
		want(api.SeverityNotice, "webhook.url: none on nodes")

		n.cfg = same
		n.cfg.Cache.Journal, n.cfg.ISCSI.RequireDiscoveryCHAP = 256*units.MiB, true
		noError(t, errors.Join(n.stop(), site.start()))
		want(api.SeverityNotice, "cache.journal", "256MiB on node a3", "iscsi.require_discovery_chap")
		time.Sleep(16 * time.Minute)
		want(api.SeverityWarning, "cache.journal")

		n.cfg = same
		noError(t, errors.Join(n.stop(), site.start()))
		want(api.SeverityOK)
		n.cfg.Encryption.KeyFile = filepath.Join(t.TempDir(), "own.key")
		noError(t, errors.Join(os.WriteFile(n.cfg.Encryption.KeyFile, []byte(strings.Repeat("2", 64)), 0o600), n.reload()))
		want(api.SeverityWarning, "master keys")
	})
}

func TestCertificateRenewsItself(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, dir := w.t, w.t.TempDir()
		file := func(name string, text []byte, err error) string {
			noError(t, errors.Join(err, os.WriteFile(filepath.Join(dir, name), text, 0o600)))
			return filepath.Join(dir, name)
		}
		issued := time.Now().AddDate(0, 0, -243).Add(-7*time.Hour - 55*time.Minute) // the certificate is due in five minutes
		secret, err := sitesetup.NewAuthority()
		noError(t, err)
		authority, err := sitesetup.ParseAuthority(secret)
		noError(t, err)
		key, err := sitesetup.NewKey()
		noError(t, err)
		cert, err := authority.Issue(key, []string{"a1"}, issued)
		g := w.newSite("a", siteOptions{bucket: w.newBucket("first")}).nodes[0].gateway()
		secured, err := readCredentials(&config.Config{Name: "a1", API: config.API{
			Listen: ":0", TLSCert: file("api.crt", cert, err), TLSKey: file("api.key", key, nil),
			TokenFile: file("api.token", []byte(strings.Repeat("t", minToken)), nil), AuthorityKey: file("ca.key", secret, nil),
		}, Dashboard: config.Dashboard{Listen: ":0", TLSCert: filepath.Join(dir, "api.crt"), TLSKey: filepath.Join(dir, "api.key")}})
		noError(t, err)
		g.secure(secured)
		if api := g.monitor.Certificates()[0]; api.Until.Year() != 9999 {
			t.Errorf("the API's certificate depends on the clock: %+v", api)
		}
		left := func() time.Duration { return time.Until(g.monitor.Certificates()[1].Until) }
		if left() > 122*24*time.Hour {
			t.Fatalf("renewed too early: %v", left())
		}
		time.Sleep(10 * time.Minute)
		if left() < 364*24*time.Hour || g.secured.Load().dashboardCert.Leaf.VerifyHostname("a1") != nil {
			t.Errorf("not renewed: %v", left())
		}
	})
}
