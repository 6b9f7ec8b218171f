package admin

import (
	"cmp"
	"context"
	"net"
	"os"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
)

// paths returns the portals of all nodes, including those that are offline.
func (a *Service) paths(ctx context.Context) (paths []api.Path) {
	if a.opt.Member == nil {
		node := a.opt.Catalog.State().Node.String()
		for _, p := range a.ownPortals("") {
			paths = append(paths, api.Path{Address: p.Address, Transports: transports(p.Transport), Node: node, Online: true})
		}
		return a.addFabrics(ctx, paths)
	}
	s := a.opt.Member.Raft.State()
	for _, n := range s.Nodes {
		if n.State == meta.Gone {
			continue
		}
		lease := s.Lease(n.ID)
		for _, p := range n.Portals {
			paths = append(paths, api.Path{Address: p.Address, Transports: transports(p.Transport), Node: n.ID.String(), Online: lease != nil && !lease.Expired})
		}
	}
	return a.addFabrics(ctx, paths)
}

func transports(configured string) []string {
	if configured == "" || configured == config.TransportAuto {
		return []string{config.TransportISER, config.TransportTCP}
	}
	return []string{configured}
}

// ownPortals returns this node's portals that serve a transport, or any if that is empty. Loopback
// portals are left out unless there is no other.
func (a *Service) ownPortals(transport string) (portals []meta.Portal) {
	name, _ := os.Hostname()
	near := cmp.Or(a.opt.Cluster.Advertise, a.opt.Cluster.Listen, net.JoinHostPort(name, "0"))
	var loopback []meta.Portal
	for _, p := range a.opt.Frontend.Portals() {
		portal := config.Portal{Listen: p.Listen, Advertise: p.Advertise}
		switch {
		case p.Redirect != "", transport != "" && p.Transport != config.TransportAuto && p.Transport != transport:
		case portal.Loopback() && p.Advertise == "":
			loopback = append(loopback, meta.Portal{Address: p.Listen, Transport: p.Transport})
		default:
			portals = append(portals, meta.Portal{Address: portal.Reachable(near), Transport: p.Transport})
		}
	}
	if portals == nil {
		return loopback
	}
	return portals
}
