package doctor

import (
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
	expect(t, Warning, "LimitMEMLOCK=898M", found...)
	c.Portals[0].Provider = config.ProviderVerbs
	expect(t, Failed, "no RDMA adapter", judgeAdapters(c, nil, nil, 0)...)
	expect(t, Failed, "portal :3260", judgePortals(c.Portals, func(*net.TCPAddr) ([]verbs.Link, error) { return nil, nil })...)

	found = judgeServedLinks([]api.RDMALink{{Device: "mlx5_0", Port: 1, Active: true, Error: "refused"}}, links)
	expect(t, Warning, "refused", found...)
	expect(t, Skipped, "no portal uses mlx5_1", found...)
}
