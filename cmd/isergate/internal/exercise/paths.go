package exercise

import (
	"context"
	"errors"
	"net"
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/fabric"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/bench"
	"github.com/isergate/isergate/iser/verbs"
)

// The transports of a path.
const (
	overTCP   = "tcp"
	overIWARP = "iser/iwarp" // in software
	overVerbs = "iser/verbs"
)

// path is one transport of one portal.
type path struct{ address, transport string }

// pathsOf returns the paths to a node, and its portals that hosts are not told of. viaIWARP
// reports whether this machine reaches an address through an iWARP adapter, which software iWARP serves too.
func pathsOf(n api.NodeOverview, offered []api.Path, viaIWARP func(address string) bool) (paths []path, others []api.Portal) {
	var links []api.RDMALink
	if n.Status != nil {
		others, links = slices.Clone(n.Status.Portals), n.Status.RDMA
	}
	for _, p := range offered {
		if p.Node != n.ID {
			continue
		}
		var provider string
		if i := slices.IndexFunc(others, func(o api.Portal) bool {
			return o.Redirect == "" && config.Portal{Listen: o.Listen, Advertise: o.Advertise}.Reachable(p.Address) == p.Address
		}); i >= 0 {
			provider = others[i].Provider
			others = slices.Delete(others, i, i+1)
		}
		if slices.Contains(p.Transports, config.TransportTCP) {
			paths = append(paths, path{p.Address, overTCP})
		}
		if !slices.Contains(p.Transports, config.TransportISER) {
			continue
		}
		if provider != config.ProviderVerbs {
			paths = append(paths, path{p.Address, overIWARP})
		}
		if provider == config.ProviderVerbs || slices.ContainsFunc(p.Fabrics, func(f string) bool { return f != verbs.IWARP }) ||
			slices.ContainsFunc(links, func(l api.RDMALink) bool { return l.Address == p.Address }) {
			paths = append(paths, path{onAdapter(p.Address, links), overVerbs})
		} else if viaIWARP(p.Address) {
			paths = append(paths, path{p.Address, overVerbs})
		}
	}
	return paths, others
}

// leavesThroughIWARP reports whether the route to an address leaves through an iWARP adapter.
func leavesThroughIWARP(address string) bool {
	return verbs.Present() && slices.ContainsFunc(fabric.System.Carrying(fabric.InterfaceTo(address)), fabric.System.IsIWARP)
}

// onAdapter replaces an address that resolves to loopback, which no adapter serves, with the portal's
// address on an adapter. A node may offer its host name, which on the node itself often resolves so.
func onAdapter(address string, links []api.RDMALink) string {
	if len(links) == 0 {
		return address
	}
	offered, err := net.ResolveTCPAddr("tcp", address)
	if err != nil || !offered.IP.IsLoopback() {
		return address
	}
	for _, l := range links {
		served, err := net.ResolveTCPAddr("tcp", l.Address)
		if err == nil && l.Error == "" && served.Port == offered.Port {
			return l.Address
		}
	}
	return address
}

// login opens the scratch volume over exactly that path, whichever node owns it. Over iSER, each
// command has a memory key of its own, as with a kernel's initiator.
func (r *run) login(ctx context.Context, p path) (*unit, error) { return r.open(ctx, p, false) }

// open is login with a choice of keys. A new key costs a program a system call, which a kernel's
// initiator does not pay, so rates are measured with registerOnce.
func (r *run) open(ctx context.Context, p path, registerOnce bool) (*unit, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	a := r.attachment
	o := initiator.Options{Portal: p.address, InitiatorName: a.Host, TargetName: a.Target, QueueDepth: mixDepth, PingTimeout: commandTimeout}
	if c := a.CHAP; c != nil {
		o.CHAP = &initiator.CHAP{User: c.User, Secret: c.Secret, TargetUser: c.MutualUser, TargetSecret: c.MutualSecret}
	}
	switch p.transport {
	case overIWARP:
		if err := bench.Carry(&o, bench.ISER, true); err != nil {
			return nil, err
		}
	case overVerbs:
		_, link, err := verbs.Route(ctx, p.address)
		if err != nil {
			return nil, notTested("this program cannot reach the portal through an adapter: " + err.Error())
		}
		r.routes[p.address] = port{link.Device, link.Port}
		o.ISER = &initiator.ISER{Verbs: true}
	}
	if o.ISER != nil {
		o.ISER.RegisterOnce = registerOnce
	}
	session, err := initiator.Dial(ctx, o)
	if errors.As(err, new(*verbs.MemlockError)) {
		return nil, notTested(err.Error())
	} else if err != nil {
		return nil, err
	}
	u := &unit{disk: r.disk}
	if err := retry(ctx, func() (err error) {
		if u.LUN, err = session.OpenLUN(ctx, a.LUN); err != nil {
			return err
		}
		return u.TestUnitReady(ctx)
	}, notReady); err != nil {
		_ = session.Close()
		return nil, err
	}
	return u, nil
}
