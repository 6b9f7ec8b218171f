package member

import "github.com/isergate/isergate/cluster"

// measureCache reports what the read cache holds, and which replicas are warm enough to take over.
func (m *Member) measureCache(r *cluster.Report) {
	r.CacheBytes = m.opt.Engine.CacheUsage().Capacity
	state := m.catalog.State()
	for _, v := range m.opt.Engine.Volumes() {
		use := r.Volumes[v.ID()]
		use.HotBytes, use.Warm = v.HotBytes(), m.replicator.Warmed(v.ID())
		if d := state.VolumeByID(v.ID()); d != nil && d.WantsPin() {
			s := v.CacheStatus() // a node that has no room for the pin is never warm
			use.Warm = s.Pinned && !s.Prefetch.Running && s.Prefetch.Error == ""
			if use.Warm {
				use.HotBytes = max(use.HotBytes, d.SizeBytes) // the pin reserves all of it
			}
		}
		if use != (cluster.VolumeUse{}) {
			r.Volumes[v.ID()] = use
		}
	}
}
