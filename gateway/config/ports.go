package config

import (
	"net"
	"net/netip"
	"strings"
)

// checkPorts reports each TCP listener that cannot be opened beside an earlier one.
func (c *Config) checkPorts(fault faultFunc) {
	type listener struct{ key, address string }
	var earlier []listener
	for _, p := range c.Portals {
		if p.Transport != TransportISER || p.Provider != ProviderVerbs { // an adapter has its own ports
			earlier = append(earlier, listener{"portal", p.Listen})
		}
	}
	for _, l := range []listener{
		{"cluster.listen", c.Cluster.Listen}, {"api.listen", c.API.Listen}, {"metrics.listen", c.Metrics.Listen},
		{"dashboard.listen", c.Dashboard.Listen}, {"debug.pprof", c.Debug.Pprof},
	} {
		for _, other := range earlier {
			if overlap(l.address, other.address) {
				fault(l.key, "%s has the same port as %s %s: use another port", l.address, other.key, other.address)
				break
			}
		}
		earlier = append(earlier, l)
	}
}

// overlap reports whether two listen addresses certainly share a port on some address.
func overlap(a, b string) bool {
	hostA, portA, _ := net.SplitHostPort(a) // an invalid address has no port, and is reported elsewhere
	hostB, portB, _ := net.SplitHostPort(b)
	if portA = strings.TrimLeft(portA, "0"); portA == "" || portA != strings.TrimLeft(portB, "0") {
		return false
	}
	ipA, errA := netip.ParseAddr(hostA)
	ipB, errB := netip.ParseAddr(hostB)
	if errA != nil || errB != nil {
		return hostA == hostB || hostA == "" || hostB == ""
	}
	return ipA == ipB || ipA.Is4() == ipB.Is4() && (ipA.IsUnspecified() || ipB.IsUnspecified())
}
