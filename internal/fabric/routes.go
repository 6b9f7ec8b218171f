package fabric

import (
	"net"
	"net/netip"
	"time"
)

// resolveTimeout bounds the look-up of a host name.
const resolveTimeout = 5 * time.Second

// InterfaceWith returns the interface that has an address, or "".
func InterfaceWith(ip netip.Addr) string {
	all, _ := net.Interfaces() // without the list, no interface is known to have it
	for _, i := range all {
		addresses, _ := i.Addrs()
		for _, a := range addresses {
			prefix, err := netip.ParsePrefix(a.String())
			if err == nil && prefix.Addr() == ip.Unmap().WithZone("") {
				return i.Name
			}
		}
	}
	return ""
}

// InterfaceTo returns the interface from whose address a HOST:PORT is reached, or "". It sends nothing
// to that host.
func InterfaceTo(address string) string {
	c, err := net.DialTimeout("udp", address, resolveTimeout)
	if err != nil {
		return ""
	}
	defer c.Close()
	return InterfaceWith(c.LocalAddr().(*net.UDPAddr).AddrPort().Addr())
}
