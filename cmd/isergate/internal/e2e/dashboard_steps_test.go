package e2e

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
	"github.com/isergate/isergate/gateway/api"
)

// TestDashboardSteps provides web/test/steps.test.ts with a new site, and then with one that release
// 0.7.0 has written, whose upgrade is not finalized.
func TestDashboardSteps(t *testing.T) {
	t.Parallel()
	needBrowser(t)
	g := newGateway(t, "--dashboard", "127.0.0.1:0").start()
	startScript(t, "steps.test.ts").serve(func(verb, arg string) string {
		switch verb {
		case "link":
			return g.run("dashboard")
		case "upgraded-link":
			g = unpackLevel8(t, baseline.Of("0.7.0").Path("level8.tar.zst")).gatewayProcess
			g.args = append(g.args, "--dashboard", "127.0.0.1:0")
			g.start().awaitState("db", "available")
			return g.run("dashboard")
		case "api":
			_, reply := g.callAPI("GET", arg, "")
			return reply
		case "kinds":
			return strings.Join(api.HostKinds(), " ")
		case "log-in":
			volume, host, _ := strings.Cut(arg, " ")
			logInAttached(t, g, volume, host)
		default:
			t.Fatalf("unknown request %q", verb)
		}
		return ""
	})
}
