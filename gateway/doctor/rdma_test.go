package doctor

import (
	"errors"
	"net"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/iser/verbs"
)

func TestRDMA(t *testing.T) {
	c := &config.Config{DataDir: t.TempDir(), Portals: []config.Portal{{Listen: ":3260"}}}
	if faults := c.Complete(); faults != nil {
		t.Fatal(faults)
	}
	links := []verbs.Link{{Device: "mlx5_0", Port: 1, Type: verbs.RoCE, Active: true}, {Device: "mlx5_1", Port: 1, Type: verbs.InfiniBand}}
	expect(t, OK, "software iWARP", judgeAdapters(c, nil, verbs.ErrNotBuilt, 0)...)
	expect(t, Warning, "amd64 deb", judgeAdapters(c, links, verbs.ErrNotBuilt, 0)...)
	found := judgeAdapters(c, links, nil, 8<<20)
	expect(t, OK, "mlx5_0/1 (verbs, RoCE): up", found...)
	expect(t, Warning, "subnet manager", found...)
	expect(t, Warning, "LimitMEMLOCK=1154M", found...)
	c.Portals[0].Provider = config.ProviderVerbs
	expect(t, Failed, "no RDMA adapter", judgeAdapters(c, nil, nil, 0)...)
	expect(t, Failed, "portal :3260", judgePortals(c.Portals, func(*net.TCPAddr) ([]verbs.Link, error) { return nil, nil })...)

	found = judgeServedLinks([]api.RDMALink{{Device: "mlx5_0", Port: 1, Active: true, Error: "refused"}}, links)
	expect(t, Warning, "refused", found...)
	expect(t, Skipped, "no portal uses mlx5_1", found...)

	// Missing drivers are not a wrong address.
	if found = judgeServedLinks([]api.RDMALink{{Error: "no drivers"}}, links); len(found) != 1 {
		t.Errorf("%+v", found)
	}
	expect(t, Failed, "correct that", judgePortals(c.Portals, func(*net.TCPAddr) ([]verbs.Link, error) { return nil, errors.New("no drivers") })...)
}

func TestAdvertisedWithoutRDMA(t *testing.T) {
	judge := func(p config.Portal, cluster string) []Finding {
		c := &config.Config{Portals: []config.Portal{p}}
		c.Cluster.Listen = cluster
		return judgeAdvertised(c, []api.RDMALink{{Address: "192.0.2.1:3260"}, {Address: "192.0.2.2:3260"}, {Address: "192.0.2.1:3261", Error: "refused"}})
	}
	const separate = "198.51.100.1:3262"
	all := config.Portal{Listen: "0.0.0.0:3260"}
	expect(t, Warning, "advertise=192.0.2.1:3260", judge(all, separate)...)
	for name, found := range map[string][]Finding{
		"no cluster":            judge(all, ""),
		"cluster on an adapter": judge(all, "192.0.2.2:3262"),
		"host name":             judge(all, "gw.example.com:3262"),
		"no adapter in use":     judge(config.Portal{Listen: ":3261"}, separate),
		"one address":           judge(config.Portal{Listen: "198.51.100.1:3260"}, separate),
		"explicit advertise":    judge(config.Portal{Listen: all.Listen, Advertise: "203.0.113.1:3260"}, separate),
		"redirecting portal":    judge(config.Portal{Listen: all.Listen, Redirect: "owner"}, separate),
	} {
		if found != nil {
			t.Errorf("%s: %v", name, found)
		}
	}
}
