package connect

import (
	"strings"
	"testing"
)

func TestScriptFindsFaultsOfTheFabric(t *testing.T) {
	const second = "sys/class/infiniband/mlx5_1/ports/1/"
	sound := merged(onISER, files{
		"said/ip":                        "::1 dev bond0 src ::2",
		"sys/class/net/bond0/lower_eth1": "",
		"sys/class/net/bond0/mtu":        "9000",
		port + "gid_attrs/types/0":       "IB/RoCE v1",
		port + "gid_attrs/types/1":       "RoCE v2",
		second + "state":                 "4: ACTIVE",
		second + "gid_attrs/ndevs/0":     "eth2",
	})
	choseV1 := files{"sys/kernel/config/rdma_cm/mlx5_0/ports/1/default_roce_mode": "IB/RoCE v1"}
	iwarp := files{"sys/class/infiniband/mlx5_0/node_type": "4: RNIC"}
	for name, c := range map[string]struct {
		files    files
		mtu      int
		versions string
		broken   string
		warning  string
	}{
		"sound":            {mtu: 9000, versions: "v1 v2"},
		"an older gateway": {},
		"a bond":           {files: files{"sys/class/net/bond0/lower_eth2": ""}, warning: "bond0 spans the RDMA devices mlx5_0 mlx5_1"},
		"unequal MTUs":     {mtu: 1500, warning: "bond0 has the MTU 9000, but [::1]:3260 has 1500"},
		"a switch's MTU":   {mtu: 9000, broken: "ping -s", warning: "only small packets reach [::1]:3260"},
		"a portal with v1": {versions: "v1", warning: "uses RoCE v2, but [::1]:3260 accepts only v1"},
		"v1 on both":       {files: choseV1, versions: "v1"},
		"a host with v1":   {files: files{port + "gid_attrs/types/1": ""}, versions: "v2", warning: "uses RoCE v1"},
		"iWARP":            {files: iwarp, mtu: 1500, versions: "v1"},
	} {
		s := testSetup("iqn.a", "secret")
		s.Paths[0].Fabrics, s.Paths[0].MTU, s.Paths[0].RoCEVersions = []string{"RoCE", "iWARP"}, c.mtu, c.versions
		out, _, err := runScript(t, s, merged(sound, c.files), c.broken)
		if err != nil || !strings.Contains(out, c.warning) || strings.Count(out, "warning:") != min(len(c.warning), 1) {
			t.Errorf("%s: %v: want the warning %q in:\n%s", name, err, c.warning, out)
		}
	}
}
