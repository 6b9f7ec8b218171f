package admin

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/iser/verbs"
)

// listenersMaxAge is how long a peer's listeners are cached. They come from its status, which every
// release serves, but whose cost grows with the number of volumes.
const listenersMaxAge = time.Minute

// listeners are a node's portals and the RDMA adapters that serve them.
type listeners struct {
	portals []api.Portal
	links   []api.RDMALink
}

// describe sets the fabrics that reach a path's address, and what a RoCE host must match. The
// fabrics stay nil if no portal has the address.
func (l listeners) describe(path *api.Path) {
	i := slices.IndexFunc(l.portals, func(p api.Portal) bool {
		return p.Redirect == "" && config.Portal{Listen: p.Listen, Advertise: p.Advertise}.Reachable(path.Address) == path.Address
	})
	if i < 0 {
		return
	}
	p := l.portals[i]
	path.Fabrics = []string{}
	if p.Transport == config.TransportTCP {
		return
	}
	if p.Provider != config.ProviderVerbs {
		path.Fabrics = append(path.Fabrics, verbs.IWARP) // in software
	}
	listen, _ := netip.ParseAddrPort(p.Listen)
	ip := listen.Addr()
	if ip.IsUnspecified() {
		advertised, _ := netip.ParseAddrPort(path.Address)
		ip = advertised.Addr() // invalid for a host name, which may resolve to any adapter
	}
	for _, link := range l.links {
		at, _ := netip.ParseAddrPort(link.Address)
		if link.Error != "" || at.Port() != listen.Port() {
			continue
		}
		if at.Addr() == ip {
			path.MTU, path.RoCEVersions = link.MTU, link.RoCEVersions
		}
		if at.Addr() == ip || !ip.IsValid() {
			path.Fabrics = append(path.Fabrics, link.Link)
		}
	}
	slices.Sort(path.Fabrics)
	path.Fabrics = slices.Compact(path.Fabrics)
}

// peerListeners caches the listeners of another node.
type peerListeners struct {
	mu    sync.Mutex
	asked time.Time
	known listeners
}

// listenersOf returns a node's listeners, or the last known ones if it does not answer.
func (a *Service) listenersOf(ctx context.Context, node uuid.UUID, online bool) listeners {
	if node == a.opt.Fleet.Self {
		return listeners{a.opt.Frontend.Portals(), a.opt.Frontend.RDMALinks()}
	}
	entry, _ := a.peerListeners.LoadOrStore(node, new(peerListeners))
	peer := entry.(*peerListeners)
	peer.mu.Lock()
	known, fresh := peer.known, time.Since(peer.asked) < listenersMaxAge
	peer.mu.Unlock()
	if fresh || !online {
		return known
	}
	ctx, cancel := context.WithTimeout(ctx, fleet.PeerTimeout)
	defer cancel()
	status, err := a.opt.Fleet.AtNode(node).Status(ctx)
	if err != nil || len(status.Portals) == 0 { // a starting node has none yet
		return known
	}
	peer.mu.Lock()
	defer peer.mu.Unlock()
	peer.known, peer.asked = listeners{status.Portals, status.RDMA}, time.Now()
	return peer.known
}

// addFabrics sets the fabrics of each path.
func (a *Service) addFabrics(ctx context.Context, paths []api.Path) []api.Path {
	fleet.ForAll(paths, len(paths), func(i int, p api.Path) {
		a.listenersOf(ctx, uuid.MustParse(p.Node), p.Online).describe(&paths[i])
	})
	return paths
}
