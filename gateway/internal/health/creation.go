package health

import (
	"slices"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
)

// isNew reports whether a volume was created within joinGrace, by any node's clock.
func (in *Input) isNew(v *api.Volume) bool { return in.Overview.Time.Sub(v.Created).Abs() < joinGrace }

// beingCreated reports whether a new volume is still on its way to meeting its policy for the first
// time. Dirty data, a failure or the restart of a node ends that allowance early.
func (in *Input) beingCreated(v *api.Volume, s *api.VolumeSummary) bool {
	restarted := func(n api.NodeOverview) bool { return n.Status != nil && n.Status.Started.After(v.Created) }
	if !in.isNew(v) || in.established[v.UUID] || s.ContractMet || s.DirtyBytes > 0 || slices.ContainsFunc(in.Overview.Nodes, restarted) {
		return false
	}
	state := cache.State(s.State)
	return state == cache.StateStandby || state == cache.StateOpening || state == cache.StateAvailable
}

// noteEstablished returns the new volumes that have met their policy in any evaluation so far.
func (m *Monitor) noteEstablished(in *Input) map[string]bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	established := map[string]bool{}
	for i := range in.Volumes {
		if v := &in.Volumes[i]; in.isNew(v) {
			established[v.UUID] = m.established[v.UUID] || in.Overview.Volumes[i].ContractMet
		}
	}
	m.established = established
	return established
}
