package hosts

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/connect"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// ESXi is one kind of host, with a template for each transport.
const esxiKind, esxiOverISER = "esxi", "esxi-iser"

// Connect implements api.ConnectService.
func (a *Service) Connect(ctx context.Context, target, kind, initiator string) (api.Instructions, error) {
	return a.instructions(ctx, new(a.opt.Catalog.State()), target, kind, initiator, "")
}

// instructions writes the commands for one target. transport is that of the host, if it has one.
func (a *Service) instructions(ctx context.Context, state *catalog.State, target, kind, initiator, transport string) (out api.Instructions, err error) {
	kinds := api.ConnectKinds()
	if out.Kind = cmp.Or(strings.ToLower(kind), kinds[0]); !slices.Contains(kinds, out.Kind) {
		return out, rules.Invalid("unknown kind of host %q: use one of %s; Proxmox hosts are linux or multipath", kind, strings.Join(kinds, ", "))
	}
	t, err := rules.FindTarget(state, target)
	if err != nil {
		return out, err
	}
	kind = out.Kind
	if kind == esxiKind && transport == config.TransportISER {
		kind = esxiOverISER
	}
	h, err := a.loginTo(ctx, state, t, kind, initiator)
	if err != nil {
		return out, err
	}
	out.Text, err = connect.Text(kind, h)
	return out, err
}

// loginTo returns what a kind of host needs to log in to a target.
func (a *Service) loginTo(ctx context.Context, state *catalog.State, t *catalog.Target, kind, initiator string) (h connect.Host, err error) {
	h = connect.Host{Target: a.describeTarget(state, t, 0), Floating: floatingAddress(a.opt.Frontend.Portals())}
	h.ManyGuests = t.Host != "" && countDisks(state, t.Host) > 1
	for _, lun := range t.LUNs {
		h.Disks = append(h.Disks, describeAttachment(state, api.Scope{}, t, lun))
	}
	if initiator != "" {
		if h.Initiator, err = catalog.CheckInitiatorName(initiator); err != nil {
			return h, rules.Invalid("%w", err)
		}
	} else if len(t.ACLs) > 0 {
		h.Initiator = t.ACLs[0].Initiator
	}
	if acl := t.ACL(h.Initiator); acl != nil {
		h.ACL = rules.DescribeACL(*acl)
	}
	transport := config.TransportTCP
	if kind == iserScriptKind || kind == esxiOverISER {
		transport = config.TransportISER
	}
	paths := a.opt.Paths(ctx)
	if h.Portals, err = a.portalsFor(paths, state.Node.String(), transport); err != nil {
		return h, err
	}
	if transport == config.TransportISER {
		for _, p := range paths {
			if p.Address == h.Portals[0] && slices.Contains(p.Transports, transport) {
				h.Fabrics = p.Fabrics
			}
		}
	}
	return h, nil
}

// countDisks returns the number of a host's disks that no driver manages.
func countDisks(s *catalog.State, initiator string) (n int) {
	for i := range s.Targets {
		if t := &s.Targets[i]; t.Host == initiator && t.Scope == "" {
			n += len(t.LUNs)
		}
	}
	return n
}

// floatingAddress returns the address that a redirecting portal advertises for TCP, or "". The
// administrator moves that address between the nodes, as deploy/keepalived does.
func floatingAddress(portals []api.Portal) string {
	for _, p := range portals {
		if p.Redirect != "" && p.Advertise != "" && p.Transport != config.TransportISER {
			return p.Advertise
		}
	}
	return ""
}

// portalsFor returns this node's portals that serve a transport, and then those of the other nodes.
func (a *Service) portalsFor(paths []api.Path, self, transport string) (addresses []string, err error) {
	for _, p := range a.opt.OwnPortals(transport) {
		addresses = append(addresses, p.Address)
	}
	if a.opt.Config.Cluster.Witness {
		return nil, rules.Conflict("this node is a witness and has no portal: run the command on another node")
	}
	if addresses == nil && transport == config.TransportTCP {
		return nil, rules.Conflict("no portal of this node serves tcp: use --for %s, or check transport= in its portals", iserScriptKind)
	}
	if addresses == nil {
		return nil, rules.Conflict("no portal of this node serves %s: check transport= in its portals", transport)
	}
	for _, p := range paths {
		if p.Node != self && slices.Contains(p.Transports, transport) {
			addresses = append(addresses, p.Address)
		}
	}
	return addresses, nil
}
