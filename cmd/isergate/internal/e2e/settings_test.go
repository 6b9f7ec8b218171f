package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/iser/initiator/oracle"
	"github.com/isergate/isergate/objectstore/s3test"
)

func (g *gatewayProcess) s3KeyFile(id, secret string) string {
	return g.putFile("key.env", "AWS_ACCESS_KEY_ID="+id+"\nAWS_SECRET_ACCESS_KEY="+secret+"\n")
}

func storeWithFormerKey(t *testing.T) *s3test.Server {
	store := s3test.New(t, s3test.Versitygw)
	if err := errors.Join(store.CreateBucket(t.Context(), "isergate"), store.AddKey(t.Context(), "former", "former-secret")); err != nil {
		t.Fatal(err)
	}
	return store
}

func TestSettingsChangeUnderLoadWithANodeDown(t *testing.T) {
	t.Parallel()
	store := storeWithFormerKey(t)
	var messages atomic.Int64
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "Bearer word" {
			messages.Add(1)
		}
	}))
	defer receiver.Close()
	c := startNodes(t, store.URL("isergate", "site"), 3, nil, func(g *gatewayProcess) {
		g.env = append(store.Env(), "AWS_ACCESS_KEY_ID=former", "AWS_SECRET_ACCESS_KEY=former-secret")
	}, longLease)
	c.create()
	_, rng := crashRounds(t, 1)
	g, down, h := c.all[0], c.all[2], newHistory(t, rng)
	c.rest = 100 * time.Millisecond
	c.through(h, rng, func() {
		down.stop()
		g.fails(exitUsage, "nothing was changed", "config", "set", "cost.egress_per_gib=1", "--s3-credentials", g.s3KeyFile(store.AccessKey, "mistyped"))
		if shown := g.run("config", "show"); strings.Contains(shown, " site ") {
			t.Errorf("a refused command has changed a setting:\n%s", shown)
		}
		g.run("volume", "wait", "crash", "--level", "object")
		wantWords(t, g.run("config", "set", "cost.egress_per_gib=0.01"), "0.01 USD per GiB downloaded", "in force", "follows when it returns")
		c.all[1].run("config", "set", "webhook.url="+receiver.URL, "webhook.token=@"+g.putFile("bearer", "word\r\n"))
		g.run("config", "set", "--s3-credentials", g.s3KeyFile(store.AccessKey, store.SecretKey))
		if err := store.RevokeKey(t.Context(), "former"); err != nil {
			t.Fatal(err)
		}
		g.fails(exitUsage, "nothing was changed", "config", "unset", "s3_key")
		down.start()
		c.inSync("crash", 3)
		g.run("volume", "move", "crash", down.status().Node)
	})
	down.run("volume", "wait", "crash", "--level", "object")
	judge(t, c.opener(), h, oracle.KeepAcked)
	if shown := down.run("config", "show", "cost.egress_per_gib", "webhook.url", "s3_key"); strings.Count(shown, "site    all") != 3 {
		t.Error(shown)
	}
	before := messages.Load()
	if down.run("webhook", "test"); messages.Load() == before {
		t.Error("the node that was down does not use the webhook")
	}
	if report := down.try("doctor").stdout; !strings.Contains(report, "bucket") || strings.Contains(report, "InvalidAccessKeyId") {
		t.Errorf("doctor uses the revoked key:\n%s", report)
	}
}

func TestJoinAndRebuildCarrySettings(t *testing.T) {
	t.Parallel()
	store := storeWithFormerKey(t)
	bucket := store.URL("isergate", "site")
	install := func(name, id, secret string, flags ...string) *gatewayProcess {
		g := newGatewayOn(t, bucket, "")
		for _, port := range []string{"api", "cluster", "dashboard", "metrics", "portal"} {
			flags = append(flags, "--"+port+"-port", fmt.Sprint(freePort(t)))
		}
		g.env = append(store.Env(), "AWS_EC2_METADATA_DISABLED=true", "AWS_ACCESS_KEY_ID="+id, "AWS_SECRET_ACCESS_KEY="+secret)
		g.run(append([]string{"init", "--name", name, "--dir", g.dir + "/etc", "--data-dir", g.data()}, flags...)...)
		g.env = append(g.env, "AWS_ACCESS_KEY_ID=", "AWS_SECRET_ACCESS_KEY=", "AWS_SHARED_CREDENTIALS_FILE="+g.dir+"/etc/credentials")
		g.args = []string{"serve", "--config", g.dir + "/etc/isergate.yaml"}
		return g.start()
	}
	shows := func(g *gatewayProcess, key, want string) {
		t.Helper()
		g.until(key+" is "+want, func() error {
			if r := g.try("config", "show", key); !strings.HasSuffix(strings.Join(strings.Fields(r.stdout), " "), "VALUE "+key+" "+want) {
				return fmt.Errorf("%+v", r)
			}
			return nil
		})
	}
	first := install("gw1", "former", "former-secret", "--bucket", bucket, "--journal", "256MiB", "--read-cache", "64MiB", "--set", "cluster.lease=15s")
	first.run("config", "set", "bucket.requests=16", "deletion_delay=7d", "log.level=warn", "--s3-credentials", first.s3KeyFile(store.AccessKey, store.SecretKey))
	if err := store.RevokeKey(t.Context(), "former"); err != nil {
		t.Fatal(err)
	}
	first.run("cluster", "init")
	first.run("volume", "create", "v", "--size", "1MiB")
	first.run("volume", "wait", "v", "--level", "object")
	first.run("recovery", "check")

	second := install("gw2", "", "", "--join", strings.TrimSpace(first.run("cluster", "token", "--keys")))
	shows(second, "s3_key", "site all the key whose ID ends in "+store.AccessKey[len(store.AccessKey)-4:])
	shows(second, "bucket.requests", "site all 16") // without another restart
	second.run("config", "unset", "log.level")
	shows(second, "log.level", "default all info") // the new node's file has no copy
	first.kill()
	second.kill()

	rebuilt := install("dr", store.AccessKey, store.SecretKey, "--bucket", bucket, "--key-file", first.dir+"/etc/master.key", "--deletion-delay", "14d")
	rebuilt.run("recovery", "rebuild", "--force")
	shows(rebuilt, "bucket.requests", "site all 16")
	shows(rebuilt, "deletion_delay", "file all 14 days")
}

// The machine may have changed between the check of a setting and the next start.
func TestWayBackFromASettingThatStopsAStart(t *testing.T) {
	t.Parallel()
	g := newGateway(t).start()
	wantWords(t, g.run("config", "set", "bucket.requests=1024", "deletion_delay=7d"), "until a restart", "systemctl restart")
	g.stop()
	g.within = []string{"prlimit", "--nofile=1000"}
	r := execute(t, nil, "prlimit", "--nofile=1000", binary, "serve", "--config", g.dir+"/isergate.yaml", "--data-dir", g.data())
	const wayBack = "ignore_site_settings: [bucket.requests]"
	wantWords(t, r.stderr, "may open 1000 files", wayBack)
	g.configure(wayBack).start()
	wantWords(t, g.run("config", "show", "deletion_delay"), "7 days")
	g.run("config", "unset", "bucket.requests")
}

func TestDashboardSettings(t *testing.T) {
	t.Parallel()
	needBrowser(t)
	receiver, started := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})), 0
	defer receiver.Close()
	g := startNodes(t, "file://"+t.TempDir(), 3, nil, longLease, func(g *gatewayProcess) {
		started++
		g.args = append(g.args, "--dashboard", "127.0.0.1:0", "--name", fmt.Sprint("gw", started))
	}).all[0]
	g.run("config", "set", "deletion_delay=7d", "webhook.url="+receiver.URL+"/secret-path")
	startScript(t, "settings.test.ts").serve(func(_, arg string) string {
		return strings.Join(strings.Fields(g.run(strings.Fields(arg)...)), " ")
	})
}
