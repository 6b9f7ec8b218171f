package host

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/fabric"
	"github.com/isergate/isergate/iser/verbs"
)

// linkInterval is how long background work trusts the list of RDMA ports. Some adapters' drivers
// log every query.
const linkInterval = 5 * time.Minute

// plan says which sessions the host should have to a target.
type plan struct {
	transport string // the one that the host is meant to use
	routes    []route
}

// route says how the host reaches one node of the gateway.
type route struct {
	transport string
	portals   []string // all of the node's
	wanted    []string // those to use with the host's transport
	fallback  []string // those to use with TCP while the node has no other session
	// doubtful says that the node lacked the host's fabric when the volume was attached. A login
	// would probably time out, so only Restore tries it.
	doubtful bool
}

// reach has the fabrics of the active RDMA ports through which each portal's route leaves, by address.
type reach map[string][]string

// chooseTransport decides once for the whole host. With Auto, a host that has an iSER session remains
// an iSER host while its port is down. No other is moved to iSER: a new host gets there by a trial.
func chooseTransport(setting string, portals []api.Path, r reach, past history) string {
	if setting != Auto {
		return setting
	}
	hasTCP := slices.ContainsFunc(portals, func(p api.Path) bool { return offers(p, TCP) })
	expectsISER := past.remembered == ISER || !hasTCP
	returnsToISER := expectsISER && r.candidates(portals) != nil
	if past.usesISER() || returnsToISER {
		return ISER
	}
	return TCP
}

func offers(p api.Path, transport string) bool { return slices.Contains(p.Transports, transport) }

// candidates returns the portals at which iSER should work. One with unknown fabrics, as on an offline
// node, counts only if all are unknown.
func (r reach) candidates(portals []api.Path) (addresses []string) {
	anyKnown := slices.ContainsFunc(portals, func(p api.Path) bool { return offers(p, ISER) && p.Fabrics != nil })
	for _, p := range portals {
		counts := p.Fabrics != nil || !anyKnown
		if counts && r.sharesFabric(p) {
			addresses = append(addresses, p.Address)
		}
	}
	return addresses
}

func (r reach) sharesFabric(p api.Path) bool {
	return offers(p, ISER) && slices.ContainsFunc(r[p.Address], func(own string) bool {
		return p.Fabrics == nil || slices.Contains(p.Fabrics, own)
	})
}

// makePlan returns the plan for a setting.
func makePlan(setting string, portals []api.Path, reached reach, past history) plan {
	p := plan{transport: chooseTransport(setting, portals, reached, past)}
	var nodes []string
	byNode := map[string][]api.Path{}
	for _, portal := range portals {
		node := cmp.Or(portal.Node, portal.Address)
		if byNode[node] == nil {
			nodes = append(nodes, node)
		}
		byNode[node] = append(byNode[node], portal)
	}
	for _, node := range nodes {
		addresses := func(match func(api.Path) bool) (found []string) {
			for _, portal := range byNode[node] {
				if match(portal) {
					found = append(found, portal.Address)
				}
			}
			return found
		}
		r := route{
			transport: p.transport,
			portals:   addresses(func(api.Path) bool { return true }),
			wanted:    addresses(func(portal api.Path) bool { return offers(portal, p.transport) }),
		}
		if setting == Auto && p.transport == ISER {
			r.fallback = addresses(func(portal api.Path) bool { return offers(portal, TCP) })
			r.wanted = addresses(reached.sharesFabric)
			if r.wanted == nil {
				r.wanted = addresses(func(portal api.Path) bool { return offers(portal, ISER) && reached[portal.Address] != nil })
				r.doubtful = true
			}
		}
		p.routes = append(p.routes, r)
	}
	return p
}

// plan returns the plan for an attachment's target, from RDMA ports that were read within maxAge.
func (h *Host) plan(a api.Attachment, maxAge time.Duration) plan {
	if h.Transport != Auto {
		return makePlan(h.Transport, a.Portals, nil, history{})
	}
	return makePlan(Auto, a.Portals, h.reach(a.Portals, maxAge), historyOf(a.Target))
}

// reach returns how the portals are reached, from ports and routes that were read within maxAge.
func (h *Host) reach(portals []api.Path, maxAge time.Duration) reach {
	h.linksMu.Lock()
	defer h.linksMu.Unlock()
	if time.Since(h.linksRead) >= maxAge {
		h.links = slices.DeleteFunc(h.readLinks(), func(l verbs.Link) bool { return !l.Active })
		h.reached, h.linksRead = reach{}, time.Now()
	}
	for _, p := range portals {
		_, known := h.reached[p.Address]
		if known || len(h.links) == 0 {
			continue
		}
		var fabrics []string
		ports := h.portsTo(p.Address)
		for _, l := range h.links {
			if slices.Contains(ports, fabric.Port{Device: l.Device, Number: l.Port}) {
				fabrics = append(fabrics, l.Type)
			}
		}
		h.reached[p.Address] = fabrics
	}
	return maps.Clone(h.reached)
}

func portsTo(address string) []fabric.Port {
	return fabric.System.Carrying(fabric.InterfaceTo(address))
}

// sessions returns the sessions to the route's node: those with the host's transport, and the others.
func (r route) sessions(target string) (right, wrong []session) {
	for _, s := range sessionsOf(target) {
		switch {
		case !slices.ContainsFunc(r.portals, s.isAt):
		case s.transport() == r.transport:
			right = append(right, s)
		default:
			wrong = append(wrong, s)
		}
	}
	return right, wrong
}

// lacking returns the wanted portals that have none of the sessions.
func (r route) lacking(sessions []session) []string {
	return slices.DeleteFunc(slices.Clone(r.wanted), func(address string) bool {
		return slices.ContainsFunc(sessions, func(s session) bool { return s.isAt(address) })
	})
}

// missing returns the portals at which Connect logs in with the host's transport, and those to use
// with TCP if none of these works. Replacing a session that works is left to Restore.
func (r route) missing(target string) (wanted, fallback []string) {
	right, wrong := r.sessions(target)
	if !r.doubtful && !slices.ContainsFunc(wrong, session.up) {
		wanted = r.lacking(right)
	}
	if len(right)+len(wrong) == 0 {
		fallback = r.fallback
	}
	return wanted, fallback
}

// wantedPaths returns how many paths each disk of an attachment's target should have.
func (h *Host) wantedPaths(a api.Attachment) int {
	n := len(sessionsOf(a.Target))
	for _, r := range h.plan(a, linkInterval).routes {
		wanted, fallback := r.missing(a.Target)
		n += cmp.Or(len(wanted), len(fallback))
	}
	return n
}

// Incomplete reports whether a connected disk lacks a path that Connect could add.
func (h *Host) Incomplete(a api.Attachment) bool {
	d, connected := Find(a.NAA)
	return connected && len(glob(d.dir, "slaves/*")) < h.wantedPaths(a)
}

// CountPaths returns how many of a disk's paths are logged in, and how many this host should have.
func (h *Host) CountPaths(a api.Attachment) (up, wanted int) {
	for _, p := range pathsOf(a) {
		if p.session.up() {
			up++
		}
	}
	return up, h.wantedPaths(a)
}

// WrongPaths returns the transport that the host is meant to use, and how many of a disk's paths
// use the other one.
func (h *Host) WrongPaths(a api.Attachment) (transport string, n int) {
	transport = h.plan(a, linkInterval).transport
	for _, p := range pathsOf(a) {
		if p.session.transport() != transport {
			n++
		}
	}
	return transport, n
}
