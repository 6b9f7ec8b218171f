package fabric

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/fstest"
)

// machine is a made-up sysfs. bond0 spans two RoCE cards, and carries the bridge vmbr0.
func machine() Sysfs {
	files := fstest.MapFS{}
	for line := range strings.Lines(strings.TrimSpace(`
		infiniband/a/ports/1/gid_attrs/ndevs/0=ens1
		infiniband/a/ports/1/gid_attrs/ndevs/1=ens1
		infiniband/a/ports/1/gid_attrs/types/0=IB/RoCE v1
		infiniband/a/ports/1/gid_attrs/types/1=RoCE v2
		infiniband/b/ports/1/gid_attrs/ndevs/0=ens2
		infiniband/b/ports/1/gid_attrs/types/0=IB/RoCE v1
		infiniband/b/ports/1/gid_attrs/types/1/unused=
		infiniband/b/ports/2/gid_attrs/ndevs/0=ens3
		infiniband/ib/ports/2/gid_attrs/ndevs/0/unused=
		infiniband/ib/device/net/ib0/dev_port=0
		infiniband/ib/device/net/ib1/dev_port=1
		infiniband/siw0/node_type=4: RNIC
		infiniband/siw0/ports/1/gids/0=0200:5e00:5301:0000:0000:0000:0000:0000
		net/ens3/address=02:00:5e:00:53:01
		net/bond0/lower_ens1=
		net/bond0/lower_ens2=
		net/bond1/lower_ens2=
		net/bond1/lower_ens3=
		net/vmbr0/lower_bond0=
		net/vmbr0/mtu=9000
		net/ib1.8001/lower_ib1=
		net/loop/lower_loop=`)) {
		name, text, _ := strings.Cut(strings.TrimSpace(line), "=")
		files["class/"+name] = &fstest.MapFile{Data: []byte(text + "\n")}
	}
	return Sysfs{files}
}

func TestPortsOfAnInterface(t *testing.T) {
	s := machine()
	for name, want := range map[string]string{ // the ports, and the devices that it spans
		"ens1":     "[{a 1}] []",
		"ens3":     "[{b 2} {siw0 1}] []",
		"vmbr0":    "[{a 1} {b 1}] [a b]",
		"bond1":    "[{b 1} {b 2} {siw0 1}] []",
		"ib1.8001": "[{ib 2}] []",
		"ib0":      "[] []",
		"loop":     "[] []",
		"":         "[] []",
	} {
		got := fmt.Sprint(s.Carrying(name), s.Spanned(name))
		if got != want {
			t.Errorf("%q has %s, want %s", name, got, want)
		}
	}
}

func TestSettingsOfAPort(t *testing.T) {
	s := machine()
	got := fmt.Sprintf("%q %q %d %d", s.RoCEVersions(Port{"a", 1}), s.RoCEVersions(Port{"b", 1}), s.MTU("vmbr0"), s.MTU("gone"))
	if want := `"v1 v2" "v1" 9000 0`; got != want {
		t.Errorf("the versions and MTUs are %s, want %s", got, want)
	}
}

func TestInterfaceOfAnAddress(t *testing.T) {
	got := []string{InterfaceTo("127.0.0.1:9"), InterfaceTo("no port"), InterfaceWith(netip.MustParseAddr("203.0.113.77"))}
	if strings.Join(got, ",") != "lo,," {
		t.Errorf("the interfaces are %q, want only lo for the first", got)
	}
}
