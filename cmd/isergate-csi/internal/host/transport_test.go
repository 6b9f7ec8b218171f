package host

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/verbs"
)

func TestTransportsFor(t *testing.T) {
	both := []string{ISER, TCP}
	links := []verbs.Link{{Type: verbs.InfiniBand}, {Type: verbs.RoCE, Active: true}}
	for _, c := range []struct {
		name, setting    string
		offered, fabrics []string
		links            []verbs.Link
		want             string
	}{
		{"shared fabric", Auto, both, []string{verbs.IWARP, verbs.RoCE}, links, "iser tcp"},
		{"other fabric", Auto, both, []string{verbs.IWARP}, links, "tcp"},
		{"port down", Auto, both, []string{verbs.InfiniBand}, links, "tcp"},
		{"no fabric", Auto, both, []string{}, links, "tcp"},
		{"older gateway", Auto, both, nil, links, "iser tcp"},
		{"no adapter", Auto, both, nil, nil, "tcp"},
		{"TCP portal", Auto, []string{TCP}, nil, links, "tcp"},
		{"iSER portal on another fabric", Auto, []string{ISER}, []string{verbs.IWARP}, links, ""},
		{"forced iSER", ISER, both, []string{verbs.IWARP}, links, "iser"},
		{"forced TCP", TCP, both, []string{verbs.RoCE}, links, "tcp"},
	} {
		if got := transportsFor(c.setting, api.Path{Transports: c.offered, Fabrics: c.fabrics}, c.links); strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
