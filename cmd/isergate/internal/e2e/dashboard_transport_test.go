package e2e

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
)

// TestDashboardTransport provides web/test/transport.test.ts with a gateway and a connected host.
func TestDashboardTransport(t *testing.T) {
	t.Parallel()
	needBrowser(t)
	g := newGateway(t, "--dashboard", "127.0.0.1:0").start()
	g.run("host", "add", "db1", "iqn.2026-11.com.example:app")
	g.run("volume", "create", "db", "--size", "1MiB")
	logInAttached(t, g, "db", "db1")
	startScript(t, "transport.test.ts").serve(func(string, string) string { return g.run("dashboard") })
}

// logInAttached attaches a volume, and keeps its host logged in over TCP until the test ends.
func logInAttached(t *testing.T, g *gatewayProcess, volume, host string) {
	var a api.Attachment
	g.json(&a, "volume", "attach", volume, host)
	o := g.options(overTCP, a.Host, a.Target)
	o.CHAP = &initiator.CHAP{User: a.CHAP.User, Secret: a.CHAP.Secret}
	session, err := initiator.Dial(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(session.Kill)
}
