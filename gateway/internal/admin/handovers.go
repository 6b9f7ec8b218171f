package admin

import (
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

// awaitHandovers keeps a node's maintenance pending until the new owners have opened its volumes. An
// owner compares all in-sync replicas first, so it would wait for a stopped node until its lease expires.
// volumes is called only for a node that could otherwise stop.
func (a *Service) awaitHandovers(n *api.ClusterNode, volumes func() []api.VolumeSummary) {
	if n.MaintenanceUntil == nil || !n.Alive || n.MaintenancePending != "" {
		return
	}
	all := volumes()
	state := a.opt.Member.Raft.State()
	var opening []string
	for _, v := range all {
		id, _ := uuid.Parse(v.UUID) // an invalid one has no configuration
		c := state.Configuration(id)
		if c == nil || !c.Whole || !slices.ContainsFunc(c.InSync, func(x meta.Member) bool { return x.Node.String() == n.ID }) {
			continue
		}
		outdated := v.Stale || v.Owner != c.Owner.String()
		if outdated || v.State == string(cache.StateOpening) || v.State == string(cache.StateStandby) {
			opening = append(opening, v.Name)
		}
	}
	if opening != nil {
		n.MaintenancePending = "other nodes are still taking over " + units.Names("volume", opening)
	}
}
