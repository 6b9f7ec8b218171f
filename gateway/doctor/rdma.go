package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/forward"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/fabric"
	"github.com/isergate/isergate/iser/portal"
	"github.com/isergate/isergate/iser/verbs"
)

// checkRDMA reports the adapters of a running gateway, or else what one would find here.
func checkRDMA(ctx context.Context, c *config.Config) []Finding {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	if node, err := api.NewClient("unix:"+c.API.Socket, api.ClientOptions{}); err == nil {
		defer node.Close()
		if status, err := node.Status(ctx); err == nil {
			site, _ := node.Overview(ctx) // checkGateway reports a failure
			return slices.Concat(judgeServedLinks(status.RDMA, verbs.Links()), judgeAdvertised(c, status.RDMA),
				judgeBonds(fabric.System, portalInterfaces(c.Portals)), judgeRoCE(site.Nodes))
		}
	}
	var memlock unix.Rlimit
	_ = unix.Getrlimit(unix.RLIMIT_MEMLOCK, &memlock) // cannot fail
	found := judgeAdapters(c, verbs.Links(), verbs.Load(), memlock.Max)
	if verbs.Present() && verbs.Load() == nil {
		found = append(found, judgePortals(c.Portals, portal.LinksAt)...)
	}
	return append(found, judgeBonds(fabric.System, portalInterfaces(c.Portals))...)
}

// judgePortals reports the portals whose address is on none of the machine's adapters.
func judgePortals(portals []config.Portal, linksAt func(*net.TCPAddr) ([]verbs.Link, error)) (found []Finding) {
	for _, p := range portals {
		address, err := net.ResolveTCPAddr("tcp", p.Listen)
		if err != nil || p.Loopback() || p.Provider == config.ProviderIWARP || p.Transport == config.TransportTCP {
			continue
		}
		if links, err := linksAt(address); len(links) == 0 {
			f := Finding{"rdma", Skipped, fmt.Sprintf("portal %s: %v", p.Listen, cmp.Or(err, verbs.ErrNoDevice)), `use the address of an interface that "rdma link" lists`}
			if p.Provider == config.ProviderVerbs {
				f.Result = Failed
			}
			if err != nil && !errors.Is(err, verbs.ErrNoDevice) {
				f.Remedy = "correct that, or set provider=iwarp on the portal"
			}
			found = append(found, f)
		}
	}
	return found
}

// judgeAdvertised reports the portals that a cluster advertises at an address without an adapter.
func judgeAdvertised(c *config.Config, links []api.RDMALink) (found []Finding) {
	var rdma []string
	for _, l := range links {
		if l.Error == "" {
			rdma = append(rdma, l.Address)
		}
	}
	for _, p := range c.Portals {
		if advertised, served, ok := c.AdvertisedWithoutRDMA(p, rdma); ok {
			found = append(found, Finding{"rdma", Warning,
				fmt.Sprintf("other nodes advertise portal %s as %s, which no RDMA adapter serves", p.Listen, advertised),
				fmt.Sprintf("set advertise=%s on the portal, or listen on that address", served)})
		}
	}
	return found
}

const linkRemedy = "check the cable, the switch port and, on InfiniBand, the subnet manager"

func judgeServedLinks(served []api.RDMALink, links []verbs.Link) (found []Finding) {
	for _, l := range served {
		f := Finding{"rdma", OK, l.String(), ""}
		if l.Error != "" {
			f.Result, f.Remedy = Warning, "correct that, and restart the gateway if you installed software or raised a limit; to do without the adapter, set provider=iwarp on the portal"
		} else if !l.Active {
			f.Result, f.Remedy = Warning, linkRemedy
		}
		found = append(found, f)
	}
	for _, l := range links {
		// A portal that failed before it found its adapter may be on this one.
		if !slices.ContainsFunc(served, func(s api.RDMALink) bool { return s.Device == "" || s.Device == l.Device && s.Port == l.Port }) {
			found = append(found, Finding{"rdma", Skipped, fmt.Sprintf("no portal uses %s/%d (%s)", l.Device, l.Port, l.Type),
				"to use it, add a portal on its IP address, without provider=iwarp or transport=tcp"})
		}
	}
	if len(found) == 0 {
		return []Finding{{"rdma", OK, "no RDMA adapter; iSER uses software iWARP", ""}}
	}
	return found
}

func judgeAdapters(c *config.Config, links []verbs.Link, loadErr error, memlock uint64) (found []Finding) {
	wanted, severity := false, Warning
	for _, p := range c.Portals {
		if p.Provider == config.ProviderVerbs {
			wanted, severity = true, Failed
		} else if len(links) > 0 && p.Provider != config.ProviderIWARP && p.Transport != config.TransportTCP && !p.Loopback() {
			wanted = true
		}
	}
	switch {
	case !wanted:
		return judgeServedLinks(nil, links)
	case loadErr != nil:
		return []Finding{{"rdma", severity, "RDMA adapters cannot be used", loadErr.Error()}}
	case len(links) == 0:
		return []Finding{{"rdma", Failed, "a portal has provider=verbs, but there is no RDMA adapter", `load the adapter's driver, and check "rdma link"`}}
	}
	for _, l := range links {
		name := fmt.Sprintf("%s/%d (verbs, %s)", l.Device, l.Port, l.Type)
		if l.Active {
			found = append(found, Finding{"rdma", OK, name + ": up, " + l.Rate, ""})
		} else {
			found = append(found, Finding{"rdma", Warning, name + ": link down", linkRemedy})
		}
	}
	// The engine's regions are its arena, the read cache's memory and 1 MiB of zeros.
	pinned := c.ISER.Memory + c.Cache.Arena + c.Cache.ReadCacheMemory + units.MiB
	if c.Cluster.Listen != "" {
		pinned += forward.BufferBytes
	}
	need := portal.MemlockNeeded(uint64(pinned), links)
	if memlock < need {
		low := verbs.MemlockError{Limit: memlock, Needed: need}
		found = append(found, Finding{"memlock", Warning, "this shell cannot lock enough memory for RDMA; the packaged service has no limit", low.Error()})
	}
	return found
}
