package host

import (
	"fmt"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/verbs"
)

// The host has used iSER before, but has no session now.
func TestPlan(t *testing.T) {
	both, roce, iwarp := []string{ISER, TCP}, []string{verbs.RoCE}, []string{verbs.IWARP}
	links := reach{"a": roce, "a1": roce, "a2": roce, "b": roce}
	at := func(address string, transports, fabrics []string) api.Path {
		return api.Path{Node: address[:1], Address: address, Transports: transports, Fabrics: fabrics}
	}
	twoPorts := []api.Path{at("a1", []string{ISER}, roce), at("a2", []string{TCP}, nil)}
	for _, c := range []struct {
		name, setting string
		portals       []api.Path
		links         reach
		want          string // the transport, and each node's wanted portals and fallback; ? marks a doubtful node
	}{
		{"shared fabric", Auto, []api.Path{at("a", both, []string{verbs.IWARP, verbs.RoCE})}, links, "iser [a][a]"},
		{"other fabric", Auto, []api.Path{at("a", both, iwarp)}, links, "tcp [a][]"},
		{"other fabric and an offline node", Auto, []api.Path{at("a", both, iwarp), at("b", both, nil)}, links, "tcp [a][] [b][]"},
		{"shared fabric and an offline node", Auto, []api.Path{at("a", both, roce), at("b", both, nil)}, links, "iser [a][a] [b][b]"},
		{"a node without its adapter", Auto, []api.Path{at("a", both, roce), at("b", both, iwarp)}, links, "iser [a][a] [b][b]?"},
		{"port down", Auto, []api.Path{at("a", both, []string{verbs.InfiniBand})}, links, "tcp [a][]"},
		{"a node on another network", Auto, []api.Path{at("a", both, roce), at("c", both, roce)}, links, "iser [a][a] [][c]?"},
		{"no fabric", Auto, []api.Path{at("a", both, []string{})}, links, "tcp [a][]"},
		{"older gateway", Auto, []api.Path{at("a", both, nil)}, links, "iser [a][a]"},
		{"no adapter", Auto, []api.Path{at("a", both, nil)}, nil, "tcp [a][]"},
		{"TCP portal", Auto, []api.Path{at("a", []string{TCP}, nil)}, links, "tcp [a][]"},
		{"only iSER portals", Auto, []api.Path{at("a", []string{ISER}, roce)}, links, "iser [a][]"},
		{"iSER portal on another fabric", Auto, []api.Path{at("a", []string{ISER}, iwarp)}, links, "tcp [][]"},
		{"two ports", Auto, twoPorts, links, "iser [a1][a2]"},
		{"two ports and no adapter", Auto, twoPorts, nil, "tcp [a2][]"},
		{"two networks", Auto, []api.Path{at("a1", both, roce), at("a2", both, iwarp)}, links, "iser [a1][a1 a2]"},
		{"forced iSER", ISER, []api.Path{at("a", both, iwarp)}, links, "iser [a][]"},
		{"forced TCP", TCP, []api.Path{at("a", both, roce)}, links, "tcp [a][]"},
	} {
		p := makePlan(c.setting, c.portals, c.links, history{remembered: ISER})
		got := []string{p.transport}
		for _, r := range p.routes {
			got = append(got, fmt.Sprintf("%v%v%s", r.wanted, r.fallback, map[bool]string{true: "?"}[r.doubtful]))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
