package e2e

import (
	"encoding/json"
	"fmt"
	"html"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/objectstore/s3test"
)

func TestDashboardListener(t *testing.T) {
	t.Parallel()
	g := newGateway(t)
	r := execute(t, nil, binary, append(slices.Clone(g.args), "--dashboard", "0.0.0.0:0")...)
	mentions(t, r.stderr, "--dashboard", "needs TLS")
	g.start().fails(1, "the dashboard is off", "dashboard")
	g.stop()

	g.args = append(g.args, "--demo")
	g.putFile("isergate.yaml", smallCache+fmt.Sprintf("dashboard: {tls_cert: %[1]s/api.pem, tls_key: %[1]s/api.pem}\n", g.dir))
	client := g.newAPICertificate()
	base, _, _ := strings.Cut(g.start().run("dashboard"), "#")
	g.until("the demo prints a login link", func() error {
		if log, _ := os.ReadFile(g.dir + "/log"); !strings.Contains(string(log), base+"#/login/") {
			return fmt.Errorf("no link to %s", base)
		}
		return nil
	})
	mentions(t, base, "https://127.0.0.1:")
	if status := httpStatusOf(t, client, base+"v1/status", ""); status != http.StatusUnauthorized {
		t.Errorf("the API without a login: status %d", status)
	}
	client = g.newAPICertificate()
	g.reload()
	if status := httpStatusOf(t, client, base+"app.js", ""); status != http.StatusOK {
		t.Errorf("the bundle with a reloaded certificate: status %d", status)
	}
}

// TestDashboardPages provides a standalone gateway to web/test/pages.test.ts.
func TestDashboardPages(t *testing.T) {
	t.Parallel()
	needBrowser(t)
	g := newGateway(t, "--dashboard", "127.0.0.1:0").start()
	g.run("volume", "create", "db", "--size", "1MiB")
	startScript(t, "pages.test.ts").serve(func(verb, _ string) string {
		if verb == "interrupt-import" {
			g.killImport("vm")
			g.until("the import counts as interrupted", func() error {
				if i := g.show("vm").UnfinishedImport; i == nil || i.Interrupted.IsZero() {
					return fmt.Errorf("%+v", i)
				}
				return nil
			})
			return ""
		}
		return g.run("dashboard")
	})
}

// TestDashboardInBrowser provides a cluster to web/test/cluster.test.ts, which holds the assertions.
func TestDashboardInBrowser(t *testing.T) {
	t.Parallel()
	needBrowser(t)
	store := s3test.New(t, s3test.Versitygw)
	if err := store.CreateBucket(t.Context(), "isergate"); err != nil {
		t.Fatal(err)
	}
	started := 0
	prepare := func(g *gatewayProcess) {
		started++
		g.env, g.args = store.Env(), append(g.args, "--dashboard", "127.0.0.1:0", "--name", fmt.Sprint("gw", started))
	}
	c := startNodes(t, behindProxy(t, store, markup), 3, nil, prepare)

	watched := c.all[0]
	var owner *gatewayProcess
	var dead string // the name of the killed owner
	startScript(t, "cluster.test.ts").serve(func(verb, arg string) (reply string) {
		switch verb {
		case "isergate":
			reply = watched.run(strings.Fields(arg)...)
		case "label":
			watched.callAPI("PATCH", "/v1/volumes/"+arg+"/labels", fmt.Sprintf(`{"set":{"note":%q}}`, markup))
		case "avoid-owner":
			c.inSync(arg, 3)
			if owner = c.owner(arg); owner == watched {
				watched = c.all[1]
			}
			watched.run("volume", "move", arg, owner.status().Node) // or the balancer may move it before the kill
		case "load":
			o := watched.options(overTCP, "iqn.2026-11.com.example:host1", arg)
			o.InitiatorAlias = markup
			lightLoad(t, o, c.all[0].portal, c.all[1].portal)
		case "new-node":
			spare := c.add(watched.bucket(), nil, prepare, func(g *gatewayProcess) { g.args = append(g.args, "--name", "spare") })
			spare.run(strings.Fields(arg)[1:]...)
		case "kill-owner":
			dead = owner.status().Name
			owner.kill()
		case "dead-node":
			reply = dead
		case "replace":
			var commands string
			if err := json.Unmarshal([]byte(arg), &commands); err != nil {
				t.Fatal(err)
			}
			c.all = append(c.all, runJoinCommands(t, commands, watched))
		case "owner":
			reply = c.owner(arg).status().Name
		case "copies":
			reply = fmt.Sprint(len(slices.DeleteFunc(watched.show(arg).Replicas, func(r api.Replica) bool { return !r.InSync })))
		case "kill-watched":
			watched.kill()
		case "restart-alone":
			for _, g := range c.all {
				if g.cmd != nil {
					g.kill()
				}
			}
			watched.launch()
			c.until("the dashboard is served", func() bool { return watched.try("dashboard").stdout != "" })
			mentions(t, watched.try("token", "list").stderr, "no quorum")
			mentions(t, watched.try("cluster", "status").stderr, "incomplete")
		case "stop-s3":
			store.Kill()
		case "start-s3":
			if err := store.Restart(t.Context()); err != nil {
				t.Fatal(err)
			}
		default:
			t.Fatalf("unknown request %q", verb)
		}
		return reply
	})
}

// runJoinCommands runs the dashboard's commands for a new machine, and returns its node. Shell functions
// stand in for ssh, which reaches live, and for systemctl, at which the test starts the node itself.
func runJoinCommands(t *testing.T, commands string, live *gatewayProcess) *gatewayProcess {
	g := newGatewayOn(t, live.bucket(), "")
	flags := fmt.Sprintf("--dir %s/etc --data-dir %s", g.dir, g.data())
	for _, listener := range []string{"portal", "cluster", "api", "dashboard", "metrics"} {
		_, port, _ := net.SplitHostPort(freeAddress(t))
		flags += fmt.Sprintf(" --%s-port %s", listener, port)
	}
	functions := fmt.Sprintf(`ssh() { shift 2; %[1]q "$@" --api %[2]q; }; isergate() { %[1]q "$@" %[3]s; }; systemctl() { [ $1 = stop ] || exit 0; }`, binary, live.api(), flags)
	if r := execute(t, live.env, "sh", "-c", functions+"\n"+commands); r.code != exitOK {
		t.Fatalf("%s: exit %d\n%s", commands, r.code, r.stderr)
	}
	g.env, g.args = live.env, []string{"serve", "--config", g.dir + "/etc/isergate.yaml", "--open"}
	return g.start()
}

// behindProxy returns a bucket URL at which requests fail with message while the store is down.
func behindProxy(t *testing.T, store *s3test.Server, message string) string {
	target, err := url.Parse(store.Endpoint)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) {
		w.WriteHeader(http.StatusBadGateway)
		fmt.Fprintf(w, "<Error><Code>BadGateway</Code><Message>%s</Message></Error>", html.EscapeString(message))
	}
	server := httptest.NewServer(proxy)
	t.Cleanup(server.Close)
	through := *store
	through.Endpoint = server.URL
	return through.URL("isergate", "site")
}

// lightLoad reads and writes LUN 0 until the test ends, and tries the next portal after an error.
func lightLoad(t testing.TB, o initiator.Options, portals ...string) {
	ctx, block, tick := t.Context(), []byte(strings.Repeat("data", 1024)), time.Tick(50*time.Millisecond)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			<-tick
			o.Portal = portals[i%len(portals)]
			s, err := initiator.Dial(ctx, o)
			if err != nil {
				continue
			}
			unit, err := s.OpenLUN(ctx, 0)
			for lba := uint64(0); err == nil; lba += 8 {
				<-tick
				if err = unit.Write(ctx, lba, block, false); err == nil && lba%3 == 0 {
					err = unit.Read(ctx, lba/3, block)
				}
			}
			s.Kill()
		}
	})
}
