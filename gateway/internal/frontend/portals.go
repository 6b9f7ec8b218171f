package frontend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"

	"github.com/isergate/isergate/cache/arena"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/network"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/portal"
	"github.com/isergate/isergate/iser/verbs"
)

// portals are the listeners of a front.
type portals struct {
	running sync.WaitGroup
	list    []api.Portal // in the order of the configuration
	metrics *portal.Metrics

	descriptorLimit limitFunc // may be nil

	// What iSER stands on; nil if no portal serves it.
	iser   *portal.ISER
	memory *arena.Arena
}

type limitFunc func() uint64

// DescriptorLimit implements portal.Options.Descriptors.
func (f limitFunc) DescriptorLimit() uint64 { return f() }

// Listen serves the portals. After an error it serves none. A portal whose address is missing is
// served once the address appears, provided that another portal has its address now.
func (f *Frontend) Listen(ctx context.Context, list []config.Portal) (err error) {
	var listeners []*portal.Listener
	defer func() {
		if err != nil {
			for _, l := range listeners {
				_ = l.Close()
			}
		}
	}()
	reachable := slices.ContainsFunc(list, func(p config.Portal) bool { return !network.Missing(p.Listen) })
	for _, p := range list {
		pending := reachable && network.Missing(p.Listen)
		if pending {
			f.log.Warn("no interface has the portal's address; it is served once one does", "portal", p.Listen)
		}
		l, err := f.serve(&p, pending)
		if err != nil {
			return err
		}
		listeners = append(listeners, l)
		f.portals.list = append(f.portals.list, api.Portal{Listen: l.Addr().String(), Advertise: p.Advertise, Transport: p.Transport, Redirect: p.Redirect, Provider: p.Provider})
	}
	f.mu.Lock()
	f.listeners = listeners
	f.mu.Unlock()
	for i, l := range listeners {
		f.portals.running.Go(func() {
			group, ok := f.paths.PortalGroup(ctx)
			if !ok {
				_ = l.Close()
				return
			}
			if err := f.Server.Serve(l, iscsi.Portal{Advertise: list[i].Advertise, Group: group, Redirect: list[i].Redirect != ""}); err != nil && !f.stopping.Load() {
				f.log.Error("a portal failed", "portal", list[i].Listen, "err", err)
			}
		})
	}
	return nil
}

var providers = map[string]portal.Provider{
	config.ProviderAuto: portal.ProviderAuto, config.ProviderVerbs: portal.ProviderVerbs, config.ProviderIWARP: portal.ProviderIWARP,
}

// serve opens a portal. It changes p's transport if an iWARP adapter takes the port from TCP.
func (f *Frontend) serve(p *config.Portal, pending bool) (*portal.Listener, error) {
	transport, err := portal.ParseTransport(p.Transport)
	if err != nil {
		return nil, fmt.Errorf("portal %s: %w", p.Listen, err)
	}
	nl, err := listenPortal(*p, pending)
	if err != nil {
		return nil, err
	}
	host, _, _ := net.SplitHostPort(p.Listen)
	o := portal.Options{
		IPv4Only: net.ParseIP(host).To4() != nil, AddressPending: pending, Observer: f, Refusals: f,
		Transport: transport, Provider: providers[cmp.Or(p.Provider, config.ProviderAuto)], ISER: f.portals.iser,
		Metrics: f.portals.metrics, Logger: f.log, MaxPending: f.maxLogins, MaxPendingPerAddress: f.maxLogins / 2,
	}
	if f.portals.descriptorLimit != nil {
		o.Descriptors = f.portals.descriptorLimit
	}
	var l *portal.Listener
	if address := nl.Addr().(*net.TCPAddr); o.Provider == portal.ProviderVerbs && onIWARPAdapter(net.ParseIP(host)) {
		if p.Transport != config.TransportISER {
			f.log.Warn("an iWARP adapter takes this portal's port: add transport=iser, and serve TCP on another port", "portal", p.Listen)
		}
		_ = nl.Close()
		p.Transport = config.TransportISER
		l, err = portal.ServeVerbs(address, o)
	} else {
		l, err = portal.Serve(nl, o)
	}
	if err != nil {
		_ = nl.Close()
		return nil, fmt.Errorf("portal %s: %w", p.Listen, err)
	}
	return l, nil
}

// listenPortal listens at the address of a portal, which need not exist yet if pending is set.
func listenPortal(p config.Portal, pending bool) (net.Listener, error) {
	if p.Provider == config.ProviderVerbs {
		if err := verbs.Load(); err != nil {
			return nil, fmt.Errorf("portal %s: provider=verbs: %w", p.Listen, err)
		}
	}
	listen := network.Listen
	if pending {
		listen = network.ListenAhead
	}
	l, err := listen(p.Listen)
	if err == nil {
		return l, nil
	}
	advice := "choose another address with --portal"
	if errors.Is(err, syscall.EADDRINUSE) {
		advice = "stop the process that uses this port (another iSCSI target?), or " + advice
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		err = op.Err // the rest of it names the address once more
	}
	return nil, fmt.Errorf("portal %s: %w: %s", p.Listen, err, advice)
}

// CheckPortals finds out whether all portals can be listened on. For a node that has no data directory yet: it is to make
// none, and no journal, if it then could not serve. Where there is one, who holds it is the better thing to say.
func CheckPortals(dir string, list []config.Portal) error {
	if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var errs []error
	for _, p := range list {
		l, err := listenPortal(p, false)
		if err == nil {
			err = l.Close()
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Addresses are where initiators can connect to, as they are advertised.
func (f *Frontend) Addresses() []string {
	var out []string
	for _, p := range f.portals.list {
		out = append(out, cmp.Or(p.Advertise, p.Listen))
	}
	return out
}

// Portals describes the portals, in the order of the configuration.
func (f *Frontend) Portals() []api.Portal { return f.portals.list }
