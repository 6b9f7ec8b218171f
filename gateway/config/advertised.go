package config

import (
	"cmp"
	"net/netip"
)

// AdvertisedWithoutRDMA reports whether an adapter serves the wildcard portal p at the address
// served, but none serves the address that a cluster advertises for p by default. rdma lists the
// addresses on adapters. Host names are not checked: initiators may resolve them differently.
func (c *Config) AdvertisedWithoutRDMA(p Portal, rdma []string) (advertised, served string, found bool) {
	advertised = p.Reachable(cmp.Or(c.Cluster.Advertise, c.Cluster.Listen))
	want, err := netip.ParseAddrPort(advertised)
	if err != nil || advertised == p.Listen || p.Advertise != "" || p.Redirect != "" {
		return "", "", false
	}
	for _, address := range rdma {
		switch have, err := netip.ParseAddrPort(address); {
		case have == want:
			return "", "", false
		case err == nil && have.Port() == want.Port() && !have.Addr().IsUnspecified():
			served = cmp.Or(served, address)
		}
	}
	return advertised, served, served != ""
}
