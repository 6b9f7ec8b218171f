package gateway

// warnAdvertisedWithoutRDMA logs the portals for which other nodes would send iSER initiators to
// an address that no adapter serves.
func (n *Node) warnAdvertisedWithoutRDMA() {
	var rdma []string
	for _, l := range n.front.RDMALinks() {
		if l.Error == "" {
			rdma = append(rdma, l.Address)
		}
	}
	for _, p := range n.cfg.Portals {
		if advertised, served, found := n.cfg.AdvertisedWithoutRDMA(p, rdma); found {
			n.log.Warn("no RDMA adapter serves the portal's advertised address: set advertise= on the portal",
				"portal", p.Listen, "advertised", advertised, "rdma", served)
		}
	}
}
