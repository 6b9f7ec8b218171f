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
	"github.com/isergate/isergate/gateway/internal/volume"
)

// Connect implements api.ConnectService.
func (a *Service) Connect(ctx context.Context, target, kind, initiator string) (out api.Instructions, err error) {
	kinds := api.ConnectKinds()
	if out.Kind = cmp.Or(strings.ToLower(kind), kinds[0]); !slices.Contains(kinds, out.Kind) {
		return out, rules.Invalid("unknown kind of host %q: use one of %s; Proxmox hosts are linux or multipath", kind, strings.Join(kinds, ", "))
	}
	state := a.opt.Catalog.State()
	t, err := rules.FindTarget(&state, target)
	if err != nil {
		return out, err
	}
	h := connect.Host{Target: a.describeTarget(&state, t, 0)}
	for _, lun := range t.LUNs {
		if lun.IsSnapshot() {
			h.NAAs = append(h.NAAs, rules.SnapshotNAA(lun))
		} else if v := state.VolumeByID(lun.Volume); v != nil {
			h.NAAs = append(h.NAAs, volume.NAA(v))
		}
	}
	if initiator != "" {
		if h.Initiator, err = catalog.CheckInitiatorName(initiator); err != nil {
			return out, rules.Invalid("%w", err)
		}
	} else if len(t.ACLs) > 0 {
		h.Initiator = t.ACLs[0].Initiator
	}
	if acl := t.ACL(h.Initiator); acl != nil {
		h.ACL = rules.DescribeACL(*acl)
	}
	transport := config.TransportTCP
	if out.Kind == "linux-iser" {
		transport = config.TransportISER
	}
	if h.Portals, err = a.portalsFor(ctx, transport); err != nil {
		return out, err
	}
	if transport == config.TransportISER {
		for _, p := range a.opt.Paths(ctx) {
			if p.Address == h.Portals[0] {
				h.Fabrics = p.Fabrics
			}
		}
	}
	out.Text, err = connect.Text(out.Kind, h)
	return out, err
}

// portalsFor returns this node's portals that serve a transport, and then those of the other nodes.
func (a *Service) portalsFor(ctx context.Context, transport string) (addresses []string, err error) {
	for _, p := range a.opt.OwnPortals(transport) {
		addresses = append(addresses, p.Address)
	}
	if a.opt.Config.Cluster.Witness {
		return nil, rules.Conflict("this node is a witness and has no portal: run the command on another node")
	}
	if addresses == nil {
		return nil, rules.Conflict("no portal of this node serves %s: check transport= in its portals", transport)
	}
	for _, node := range a.opt.Fleet.Nodes(ctx) {
		if !node.Self {
			addresses = append(addresses, node.Portals...)
		}
	}
	return addresses, nil
}
