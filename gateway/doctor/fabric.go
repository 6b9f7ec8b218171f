package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/fabric"
)

// portalInterfaces returns the interfaces on which the portals may use adapters.
func portalInterfaces(portals []config.Portal) (names []string) {
	for _, p := range portals {
		address, err := net.ResolveTCPAddr("tcp", p.Listen)
		if err != nil || p.Provider == config.ProviderIWARP || p.Transport == config.TransportTCP {
			continue
		}
		if address.IP != nil && !address.IP.IsUnspecified() {
			names = append(names, fabric.InterfaceWith(address.AddrPort().Addr()))
			continue
		}
		all, _ := net.Interfaces() // without the list, there is nothing to judge
		for _, i := range all {
			addresses, _ := i.Addrs()
			if slices.ContainsFunc(addresses, isRoutable) {
				names = append(names, i.Name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func isRoutable(a net.Addr) bool {
	n, ok := a.(*net.IPNet)
	return ok && n.IP.IsGlobalUnicast()
}

// judgeBonds reports the interfaces that span several RDMA devices.
func judgeBonds(sys fabric.Sysfs, interfaces []string) (found []Finding) {
	for _, name := range interfaces {
		devices := sys.Spanned(name)
		if devices != nil {
			found = append(found, Finding{"fabric", Warning,
				fmt.Sprintf("%s spans the RDMA devices %s, but a portal is served on only one, so iSER logins that arrive at another fail", name, strings.Join(devices, " and ")),
				"give each port its own subnet and portal; if hosts use only TCP, set provider=iwarp on the portal"})
		}
	}
	return found
}

// judgeRoCE compares the RoCE ports of all nodes. A host has one MTU and one version for all of them.
func judgeRoCE(nodes []api.NodeOverview) (found []Finding) {
	byMTU := map[int][]string{}
	var onlyV1 []string
	for _, n := range nodes {
		if n.Status == nil {
			continue
		}
		for _, l := range n.Status.RDMA {
			name := cmp.Or(n.Name, n.ID) + " " + l.Address
			if l.Error == "" && l.MTU > 0 {
				byMTU[l.MTU] = append(byMTU[l.MTU], name)
			}
			if l.Error == "" && l.RoCEVersions == "v1" {
				onlyV1 = append(onlyV1, name)
			}
		}
	}
	if len(byMTU) > 1 {
		found = append(found, Finding{"fabric", Warning, "the RoCE portals have unequal MTUs: " + listGroups(byMTU),
			"give the nodes, the hosts and the switch ports of a network one MTU, or logins succeed and large transfers fail"})
	}
	if onlyV1 != nil {
		found = append(found, Finding{"fabric", Warning, "hosts choose RoCE v2 if they can, but these portals have only v1: " + strings.Join(onlyV1, ", "),
			`replace that adapter, or write "IB/RoCE v1" to /sys/kernel/config/rdma_cm/DEVICE/ports/PORT/default_roce_mode on each host`})
	}
	return found
}

func listGroups(groups map[int][]string) string {
	var parts []string
	for _, value := range slices.Sorted(maps.Keys(groups)) {
		parts = append(parts, fmt.Sprintf("%d at %s", value, strings.Join(groups[value], ", ")))
	}
	return strings.Join(parts, "; ")
}
