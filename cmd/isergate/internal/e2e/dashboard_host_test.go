package e2e

import (
	"encoding/json"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

// TestLinuxDashboard provides web/test/host.test.ts with a new site and a kernel host with soft-iWARP,
// and runs the commands that the script has copied from the dashboard.
func TestLinuxDashboard(t *testing.T) {
	testtier.Lab.Only(t)
	needBrowser(t)
	t.Parallel()
	guest := bootMultipathHost(t, "dash")
	guest.Run("rnic")
	site, g := newDriverSite(t), newGateway(t)
	site.prepare(g)
	g.fixPortal()
	advertiseToGuest(g)
	g.args = append(g.args, "--dashboard", "127.0.0.1:0")
	h := &recipeHost{Guest: guest, t: t, site: site, gateway: g.start()}

	startScript(t, "host.test.ts").serve(func(verb, arg string) string {
		switch verb {
		case "link":
			return g.run("dashboard")
		case "initiator":
			return linuxInitiator
		}
		var block struct{ Place, Commands string }
		if err := json.Unmarshal([]byte(arg), &block); err != nil {
			t.Fatalf("request %s %s: %v", verb, arg, err)
		}
		var out string
		switch block.Place {
		case "On a gateway node":
			out = h.onGateway(block.Commands)
		case "On db1":
			out = h.Run(block.Commands)
		default:
			t.Fatalf("the dashboard gives commands for the unknown place %q", block.Place)
		}
		reply, _ := json.Marshal(out)
		return string(reply)
	})
	mentions(t, guest.Run("iscsiadm -m session"), "iser: ")
}
