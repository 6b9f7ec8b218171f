package hosts

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/paths"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/units"
)

// Hosts implements api.HostService.
func (a *Service) Hosts(ctx context.Context) ([]api.Host, error) {
	state := a.opt.Catalog.State()
	disks, describe := attachedDisks(&state), a.hostDescriber(ctx, &state)
	named, unnamed := []api.Host{}, []api.Host(nil)
	for _, h := range state.Hosts {
		named = append(named, describe(h, disks[h.Initiator]))
	}
	for initiator, volumes := range disks {
		if state.HostName(initiator) == "" {
			unnamed = append(unnamed, describe(catalog.Host{Initiator: initiator}, volumes))
		}
	}
	byName := func(x, y api.Host) int {
		return cmp.Or(strings.Compare(x.Name, y.Name), strings.Compare(x.Initiator, y.Initiator))
	}
	slices.SortFunc(named, byName)
	slices.SortFunc(unnamed, byName)
	return append(named, unnamed...), nil
}

// attachedDisks returns the sorted names of the disks of each initiator that has any.
func attachedDisks(s *catalog.State) map[string][]string {
	disks := map[string][]string{}
	for _, t := range s.Targets {
		if t.Host == "" {
			continue
		}
		for _, lun := range t.LUNs {
			disks[t.Host] = append(disks[t.Host], rules.DescribeLUN(s, lun).Disk())
		}
		slices.Sort(disks[t.Host])
	}
	return disks
}

// hostDescriber asks all nodes for their sessions once, and returns a function that describes a host.
func (a *Service) hostDescriber(ctx context.Context, state *catalog.State) func(catalog.Host, []string) api.Host {
	all, _ := a.opt.ClusterSessions(ctx) // an unreachable node is left out
	counts, loads := map[string]int{}, map[string]api.HostLoad{}
	for _, s := range all.Items {
		if !s.Discovery {
			counts[s.Initiator]++
			loads[s.Initiator] = loads[s.Initiator].Plus(s.Load)
		}
	}
	nodes := a.opt.Fleet.Nodes(ctx)
	hostPaths := paths.New(state, nodes, paths.FromGathered(nodes, all)).HostPaths()
	transports := rules.HostTransports(state)
	return func(h catalog.Host, disks []string) api.Host {
		load, timed := loads[h.Initiator], a.opt.Timings.Board.HostLoad(h.Initiator)
		load.LatencySeconds, load.P99LatencySeconds, load.WaitSeconds = timed.LatencySeconds, timed.P99LatencySeconds, timed.WaitSeconds
		return api.Host{
			Name: h.Name, Initiator: h.Initiator, Volumes: append([]string{}, disks...), Sessions: counts[h.Initiator], Paths: hostPaths[h.Initiator],
			Load: load, Transport: transports[h.Initiator], Kind: h.Kind, ConnectedAs: h.ConnectedAs,
		}
	}
}

// AddHost implements api.HostService.
func (a *Service) AddHost(ctx context.Context, name string, r api.AddHost) (api.Host, error) {
	h, err := rules.CheckHost(catalog.Host{Name: name, Initiator: r.Initiator, Transport: r.Transport, Kind: r.Kind})
	if err != nil {
		return api.Host{}, err
	}
	if h.Transport != "" {
		if err := checkServed(a.opt.Paths(ctx), h.Transport); err != nil {
			return api.Host{}, err
		}
	}
	state, err := a.opt.Volumes.Update(func(s *catalog.State) error { return rules.AddHost(s, h, r.Rename) })
	if err != nil {
		return api.Host{}, err
	}
	return a.hostDescriber(ctx, &state)(*cmp.Or(state.Host(h.Name), &h), attachedDisks(&state)[h.Initiator]), nil
}

// ChangeHost implements api.HostChanger.
func (a *Service) ChangeHost(ctx context.Context, host string, r api.ChangeHost) (api.Host, error) {
	initiator, err := a.findInitiator(ctx, host)
	if err != nil {
		return api.Host{}, err
	}
	if r == (api.ChangeHost{}) {
		return api.Host{}, rules.Invalid("give a transport or a kind")
	}
	transport, err := a.transportToSet(ctx, r.Transport)
	var kind string
	if err == nil && !strings.EqualFold(r.Kind, api.NoKind) {
		kind, err = rules.CheckKind(r.Kind)
	}
	if err != nil {
		return api.Host{}, err
	}
	state, err := a.opt.Volumes.Update(func(s *catalog.State) (err error) {
		if r.Transport != "" {
			err = rules.SetTransport(s, initiator, transport)
		}
		if err == nil && r.Kind != "" {
			err = rules.SetKind(s, initiator, kind)
		}
		return cmp.Or(err, rules.CheckKindHasTransport(s, initiator))
	})
	if err != nil {
		return api.Host{}, err
	}
	h := cmp.Or(rules.NamedHost(&state, initiator), &catalog.Host{Initiator: initiator})
	return a.hostDescriber(ctx, &state)(*h, attachedDisks(&state)[initiator]), nil
}

// RemoveHost implements api.HostService. It refuses a host with attachments, because its removal
// would look like the end of its access.
func (a *Service) RemoveHost(_ context.Context, name string) error {
	return a.update(func(s *catalog.State) error {
		h := s.Host(name)
		if h == nil {
			return rules.NotFound(`there is no host %.80q: see "isergate host list"`, name).Because(api.ReasonHostNotFound)
		}
		if disks := attachedDisks(s)[h.Initiator]; len(disks) > 0 {
			return rules.Conflict(`host %s still has %s: run "isergate volume detach %s %[1]s" first`, name, units.Names("volume", disks), disks[0]).Because(api.ReasonVolumeAttached)
		}
		s.Hosts = slices.DeleteFunc(s.Hosts, func(h catalog.Host) bool { return h.Name == name })
		return nil
	})
}
