package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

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
