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

// fabrics returns the RDMA fabrics that reach an advertised address, or nil if no portal has it.
func (l listeners) fabrics(address string) []string {
	i := slices.IndexFunc(l.portals, func(p api.Portal) bool {
		return p.Redirect == "" && config.Portal{Listen: p.Listen, Advertise: p.Advertise}.Reachable(address) == address
	})
	if i < 0 {
		return nil
	}
	p, found := l.portals[i], []string{}
	if p.Transport == config.TransportTCP {
		return found
	}
	if p.Provider != config.ProviderVerbs {
		found = append(found, verbs.IWARP) // in software
	}
	listen, _ := netip.ParseAddrPort(p.Listen)
	ip := listen.Addr()
	if ip.IsUnspecified() {
		advertised, _ := netip.ParseAddrPort(address)
		ip = advertised.Addr() // invalid for a host name, which may resolve to any adapter
	}
	for _, link := range l.links {
		at, _ := netip.ParseAddrPort(link.Address)
		if link.Error == "" && at.Port() == listen.Port() && (!ip.IsValid() || at.Addr() == ip) {
			found = append(found, link.Link)
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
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
		paths[i].Fabrics = a.listenersOf(ctx, uuid.MustParse(p.Node), p.Online).fabrics(p.Address)
	})
	return paths
}
