package simulation

import (
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// transportActions state the transport of the initiator of the attachments. The simulated portals
// serve only TCP, so iSER must never be stored.
func transportActions() []simAction {
	const initiator = SimPrefix + "driver"
	weight := when(func(t simTurn) bool { return t.site.state.Level >= meta.LevelFormat8 }, 0.3, 0.02)
	// attach usually gives the host a disk first, and returns a transport to ask for.
	attach := func(t simTurn) string {
		if t.chance(0.7) {
			r := api.AttachVolume{Transport: oneOf(t.simulation, "", "tcp", "iser", api.NoTransport)}
			t.as("attachVolume").did(ErrorOf(t.api.AttachVolume(t.ctx, t.c.id, initiator, r)), r.Transport)
		}
		return oneOf(t.simulation, "tcp", "tcp", "iser")
	}
	check := func(t simTurn, want string) {
		hosts, _ := t.api.Hosts(t.ctx) // a fault may prevent the check
		for _, h := range hosts {
			if h.Initiator == initiator && (h.Transport != want || want == "iser") {
				t.failf("the transport of %s is %q after a request for %q", initiator, h.Transport, want)
			}
		}
	}
	return []simAction{
		{"changeHost", themeSettings, weight, func(t simTurn) {
			want, r := attach(t), api.ChangeHost{Transport: api.NoTransport}
			if t.chance(0.2) {
				want = ""
			} else {
				r.Transport = want
			}
			if t.did(ErrorOf(t.api.ChangeHost(t.ctx, initiator, r)), r.Transport) {
				check(t, want)
			}
		}},
		{"connectHost", themeSettings, weight, func(t simTurn) {
			want := attach(t)
			script, err := t.api.ConnectHost(t.ctx, initiator, api.ConnectHost{Transport: want})
			if t.did(err, want) && script.Warning == "" {
				check(t, want)
			}
		}},
	}
}
