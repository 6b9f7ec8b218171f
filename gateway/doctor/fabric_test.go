package doctor

import (
	"slices"
	"testing"
	"testing/fstest"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/fabric"
)

func TestBondOverTwoDevices(t *testing.T) {
	sys := fabric.Sysfs{FS: fstest.MapFS{
		"class/infiniband/a/ports/1/gid_attrs/ndevs/0": {Data: []byte("ens1")},
		"class/infiniband/b/ports/1/gid_attrs/ndevs/0": {Data: []byte("ens2")},
		"class/net/bond0/lower_ens1":                   {},
		"class/net/bond0/lower_ens2":                   {},
	}}
	expect(t, Warning, "bond0 spans the RDMA devices a and b", judgeBonds(sys, []string{"bond0"})...)
	if found := judgeBonds(sys, []string{"ens1", "ens2"}); found != nil {
		t.Errorf("a portal on each port has the findings %v, want none", found)
	}
}

func TestInterfacesOfPortals(t *testing.T) {
	if got := portalInterfaces([]config.Portal{{Listen: "127.0.0.1:1"}, {Listen: "127.0.0.1:2"}}); !slices.Equal(got, []string{"lo"}) {
		t.Errorf("two portals on loopback have the interfaces %q, want lo", got)
	}
	if got := portalInterfaces([]config.Portal{{Listen: ":1", Transport: config.TransportTCP}, {Listen: ":2", Provider: config.ProviderIWARP}}); got != nil {
		t.Errorf("portals without adapters have the interfaces %q, want none", got)
	}
}

func TestRoCEPortsAreCompared(t *testing.T) {
	node := func(name string, mtu int, versions string) api.NodeOverview {
		link := api.RDMALink{Address: "p", MTU: mtu, RoCEVersions: versions}
		return api.NodeOverview{ClusterNode: api.ClusterNode{Name: name}, Status: &api.Status{RDMA: []api.RDMALink{link}}}
	}
	alike := []api.NodeOverview{node("gw1", 9000, "v1 v2"), node("gw2", 9000, "v2"), node("older", 0, ""), {}}
	if found := judgeRoCE(alike); found != nil {
		t.Errorf("equal ports have the findings %v, want none", found)
	}
	found := judgeRoCE(append(alike, node("gw3", 1500, "v1")))
	expect(t, Warning, "1500 at gw3 p; 9000 at gw1 p, gw2 p", found...)
	expect(t, Warning, "have only v1: gw3 p", found...)
}
