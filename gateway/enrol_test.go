package gateway_test

import (
	"errors"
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
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/sitesetup"
	"github.com/isergate/isergate/internal/testtier"
)

func TestReplacementCanBeInterrupted(t *testing.T) {
	moments := []time.Duration{3, 30, 1500, 0, 10, 300, 4000, 20000}
	for _, after := range moments[:testtier.Long.Pick(testtier.System.Pick(1, 3), len(moments))] {
		for _, wiped := range []bool{false, true} {
			RunWorld(t, 1, func(w *SimWorld) {
				t := w.T
				site, d, nodes := ReplicatedDisk(w)
				n, live := nodes[0], nodes[1]
				n.Wipe()
				NoError(t, RetrySimulated(func() error { return n.InitToReplace(live, n.Name) }))
				NoError(t, n.Start())
				time.Sleep(after * time.Millisecond)
				if n.Crash(); wiped {
					n.Wipe()
					NoError(t, RetrySimulated(func() error { return n.InitToReplace(live, n.Name) }))
				}
				NoError(t, n.Start())
				if err := RetrySimulated(n.Whole); err != nil {
					t.Fatalf("after %dms, wiped %t: %v\n%s", after, wiped, err, w.Logs())
				}
				NoError(t, RetrySimulated(n.Healthy))
				NoError(t, RetrySimulated(site.Redundant))
				n.MustServe(d, 'a')
				if settings := n.Gateway().Parts.Member.Raft.State().Settings; strings.Contains(Briefly(settings), "replaced/") {
					t.Errorf("after %dms: %s", after, Briefly(settings))
				}
			})
		}
	}
}

// Each attempt is admitted, and loses its disk before it has removed the earlier ones. The attempts
// have not published a name by then, but they all have the old node's address.
func TestReplacementCanBeInterruptedRepeatedly(t *testing.T) {
	for _, byAddress := range []bool{true, false} {
		RunWorld(t, 1, func(w *SimWorld) {
			t := w.T
			site, d, nodes := ReplicatedDisk(w)
			n, live := nodes[0], nodes[1]
			old := Either(byAddress, n.Cfg.Cluster.Listen, n.Name)
			for members := len(nodes) + 1; members <= len(nodes)+3; members++ {
				n.Wipe()
				NoError(t, RetrySimulated(func() error { return n.InitToReplace(live, old) }))
				NoError(t, n.Start())
				for end := time.Now().Add(time.Minute); len(live.Gateway().Parts.Member.Raft.State().Nodes) < members; time.Sleep(time.Millisecond) {
					if time.Now().After(end) {
						t.Fatalf("member %d was not admitted\n%s", members, w.Logs())
					}
				}
			}
			NoError(t, RetrySimulated(n.Whole))
			NoError(t, RetrySimulated(site.Redundant))
			n.MustServe(d, 'a')
		})
	}
}

// The new node loses its disk at the moment at which it has removed the old one.
func TestReplacedNameIsNeverUnknown(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		shortLease := func(c *config.Config) { c.Cluster.Lease = config.RecommendedLease }
		t, site := w.T, w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3, Configure: shortLease})
		n, live := site.Nodes[2], site.Nodes[0]
		time.Sleep(RecordDelay)
		for range 3 {
			old := n.Gateway().Parts.Catalog.State().Node
			n.Wipe()
			NoError(t, RetrySimulated(func() error { return n.InitToReplace(live, n.Name) }))
			NoError(t, n.Start())
			for end := time.Now().Add(10 * time.Second); live.Gateway().Parts.Member.Raft.State().Node(old).State != meta.Gone; time.Sleep(time.Millisecond) {
				if time.Now().After(end) {
					t.Fatalf("the old node was not removed\n%s", w.Logs())
				}
			}
		}
		NoError(t, RetrySimulated(n.Whole))
	})
}

// A server gets a new disk, and keeps its configuration.
func TestMemberWithANewDiskIsNotHealthy(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		_, d, nodes := ReplicatedDisk(w)
		time.Sleep(RecordDelay)
		n := nodes[0]
		n.Wipe()
		NoError(t, n.Start())
		if err := n.Healthy(); err == nil || !strings.Contains(err.Error(), "--replace") || n.Gateway().Parts.Unready(nil) == "" {
			t.Fatalf("the empty node: %v", err)
		}
		join := func(replace string) error {
			token, err := nodes[1].Client.NewToken(ctx, api.NewToken{})
			return errors.Join(err, n.Client.JoinCluster(ctx, api.JoinCluster{Token: token.Token, Replace: replace}))
		}
		time.Sleep(10 * time.Second)
		WantRefusal(t, join(nodes[2].Name), "is running")
		WantRefusal(t, join("nosuch"), "no node")
		NoError(t, join(n.Name))
		NoError(t, RetrySimulated(n.Whole))
		NoError(t, RetrySimulated(n.Healthy))
		n.MustServe(d, 'a')
	})
}

// The node to replace has the only copy of a volume, and comes back.
func TestReplacementKeepsTheLastCopy(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		site, d, nodes := ReplicatedDisk(w)
		old, id := nodes[0], nodes[0].Name
		site.Link(site.Options.Bucket).Cut("")
		raft := old.Gateway().Parts.Member.Raft
		NoError(t, raft.Update(ctx, func(s *meta.State) error {
			v := *s.Volumes[0]
			v.Copies = 1
			meta.Put(&s.Volumes, &v)
			return nil
		}))
		NoError(t, RetrySimulated(func() error {
			return Either(len(raft.State().Configurations[0].Replicas) == 1, nil, errors.New("several copies"))
		}))
		d.MustFill('b')
		old.Crash()
		n := site.AddNode()
		site.Link(site.Options.Bucket).Heal()
		NoError(t, RetrySimulated(func() error { return n.InitToReplace(nodes[1], id) }))
		NoError(t, n.Start())
		time.Sleep(2 * time.Minute)
		if c, err := n.Client.Cluster(ctx); err != nil || len(c.Nodes) != 4 || n.Healthy() == nil {
			t.Fatalf("%+v, %v", c, err)
		}
		NoError(t, old.Start())
		site.Nodes = slices.DeleteFunc(site.Nodes, func(x *SimNode) bool { return x == old })
		NoError(t, RetrySimulated(n.Whole))
		d.MustHoldAt(n, 'b')
	})
}

func TestTokenHandsOutKeysOnce(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx, o := w.T, w.T.Context(), SharedKey
		o.Bucket, o.Nodes = w.NewBucket("first"), 3
		site := w.NewSite("a", o)
		n := site.Nodes[1]
		token := func(r api.NewToken) string {
			out, err := n.Client.NewToken(ctx, r)
			NoError(t, err)
			return out.Token
		}
		fetch := func(token, replace string) (gateway.SiteSetup, error) {
			return gateway.FetchSiteSetup(ctx, token, gateway.Applicant{Address: "192.0.2.9:3262", Replace: replace})
		}

		once := token(api.NewToken{Keys: true})
		WantRefusal(t, ErrorOf(fetch(once, "nosuch")), "no node")
		WantRefusal(t, ErrorOf(fetch(once, "a1")), "is running")
		WantRefusal(t, ErrorOf(gateway.FetchSiteSetup(ctx, once, gateway.Applicant{Address: site.Nodes[2].Cfg.Cluster.Listen})), "--replace a3")
		WantRefusal(t, ErrorOf(gateway.FetchSiteSetup(ctx, once, gateway.Applicant{Name: "a2", Address: "192.0.2.9:3262"})), "has that name")
		remote, _ := identity.NewToken("", []string{"192.0.2.1:3262"}).Text() // refused before any connection
		WantRefusal(t, ErrorOf(gateway.FetchSiteSetup(ctx, remote, gateway.Applicant{Address: "127.0.0.1:3262"})), "cannot reach")
		var got atomic.Pointer[gateway.SiteSetup]
		var all sync.WaitGroup
		for range 4 {
			all.Go(func() {
				if s, err := fetch(once, ""); err == nil && got.Swap(&s) != nil {
					t.Error("the token has worked twice")
				}
			})
		}
		all.Wait()
		if s := got.Load(); s == nil || string(s.Files[sitesetup.MasterKey]) != o.Keys[0] || !strings.Contains(s.Settings, o.Bucket.URL) {
			t.Fatalf("%+v", s)
		}
		WantRefusal(t, ErrorOf(fetch(got.Load().JoinToken, "")), "does not hand out keys")
		WantRefusal(t, ErrorOf(fetch(token(api.NewToken{}), "")), "does not hand out keys")
		WantRefusal(t, ErrorOf(fetch(once[:len(once)/2], "")), "truncated")

		if usual, err := n.Client.NewToken(ctx, api.NewToken{Keys: true}); err != nil || time.Until(usual.Expires) > 10*time.Minute {
			t.Errorf("the token lasts until %s: %v", usual.Expires, err)
		}
		late := token(api.NewToken{Keys: true, ValidSeconds: 10})
		time.Sleep(11 * time.Second)
		WantRefusal(t, ErrorOf(fetch(late, "")), "expired")
		wantHandouts(t, n)
		WantRefusal(t, ErrorOf(n.Client.NewToken(ctx, api.NewToken{Keys: true, Reusable: true})), "works once")
		WantRefusal(t, ErrorOf(n.Client.NewToken(ctx, api.NewToken{Keys: true, ValidSeconds: 7200})), "1 hour")
		peer := site.Nodes[0].Gateway()
		if _, err := peer.NewToken(ctx, api.NewToken{Keys: true}); api.CodeOf(err) != api.CodeForbidden {
			t.Errorf("without the socket: %v", err)
		}
	})
}

func TestDifferingSettingsAreOneProblem(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, o := w.T, SharedKey
		o.Bucket, o.Nodes = w.NewBucket("first"), 3
		o.Configure = LongLease
		site := w.NewSite("a", o)
		n, same := site.Nodes[2], site.Nodes[2].Cfg
		want := func(severity api.Severity, parts ...string) {
			t.Helper()
			p := ProblemOf(t, site.Nodes[0].Gateway(), api.ProblemSettingsDiffer)
			if p == nil && severity == api.SeverityOK {
				return
			}
			if p == nil || p.Severity != severity || strings.Contains(p.Detail, "secret") || slices.ContainsFunc(parts, func(s string) bool { return !strings.Contains(p.Detail, s) }) {
				t.Fatalf("%+v", p)
			}
		}
		NoError(t, RetrySimulated(func() error { // a node publishes its name in the background
			c, err := site.Client().Cluster(t.Context())
			if err == nil && !slices.ContainsFunc(c.Nodes, func(x api.ClusterNode) bool { return x.Name == n.Name }) {
				err = errors.New("the node has no name yet")
			}
			return err
		}))
		want(api.SeverityOK)
		n.Cfg.Webhook = config.Webhook{URL: "http://192.0.2.1/secret"}
		NoError(t, n.Reload())
		want(api.SeverityNotice, "webhook.url: none on nodes")

		n.Cfg = same
		n.Cfg.Cache.Journal, n.Cfg.ISCSI.RequireDiscoveryCHAP = 256*units.MiB, true
		NoError(t, errors.Join(n.Stop(), site.Start()))
		want(api.SeverityNotice, "cache.journal", "256MiB on node a3", "iscsi.require_discovery_chap")
		time.Sleep(16 * time.Minute)
		want(api.SeverityWarning, "cache.journal")

		n.Cfg = same
		NoError(t, errors.Join(n.Stop(), site.Start()))
		want(api.SeverityOK)
		n.Cfg.Encryption.KeyFile = filepath.Join(t.TempDir(), "own.key")
		NoError(t, errors.Join(os.WriteFile(n.Cfg.Encryption.KeyFile, []byte(strings.Repeat("2", 64)), 0o600), n.Reload()))
		want(api.SeverityWarning, "master keys")
	})
}

func TestCertificateRenewsItself(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, dir := w.T, w.T.TempDir()
		file := func(name string, text []byte, err error) string {
			NoError(t, errors.Join(err, os.WriteFile(filepath.Join(dir, name), text, 0o600)))
			return filepath.Join(dir, name)
		}
		issued := time.Now().AddDate(0, 0, -243).Add(-7*time.Hour - 55*time.Minute) // the certificate is due in five minutes
		secret, err := sitesetup.NewAuthority()
		NoError(t, err)
		authority, err := sitesetup.ParseAuthority(secret)
		NoError(t, err)
		key, err := sitesetup.NewKey()
		NoError(t, err)
		cert, err := authority.Issue(key, []string{"a1"}, issued)
		g := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first")}).Nodes[0].Gateway()
		secured, err := gateway.ReadCredentials(&config.Config{Name: "a1", API: config.API{
			Listen: ":0", TLSCert: file("api.crt", cert, err), TLSKey: file("api.key", key, nil),
			TokenFile: file("api.token", []byte(strings.Repeat("t", gateway.MinToken)), nil), AuthorityKey: file("ca.key", secret, nil),
		}, Dashboard: config.Dashboard{Listen: ":0", TLSCert: filepath.Join(dir, "api.crt"), TLSKey: filepath.Join(dir, "api.key")}})
		NoError(t, err)
		g.Secure(secured)
		if api := g.Parts.Monitor.Certificates()[0]; api.Until.Year() != 9999 {
			t.Errorf("the API's certificate depends on the clock: %+v", api)
		}
		left := func() time.Duration { return time.Until(g.Parts.Monitor.Certificates()[1].Until) }
		if left() > 122*24*time.Hour {
			t.Fatalf("renewed too early: %v", left())
		}
		time.Sleep(10 * time.Minute)
		if left() < 364*24*time.Hour || g.Secured().Load().DashboardCert().Leaf.VerifyHostname("a1") != nil {
			t.Errorf("not renewed: %v", left())
		}
	})
}
