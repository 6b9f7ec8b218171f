package replicator

// Dispensable reports whether the volume stays available without this node's replica: another node
// owns it, and the other in-sync replicas that are online are a majority. The engine asks before it
// gives up a replica that cannot follow its bucket.
func (v *Volume) Dispensable() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.state == nil {
		return false
	}
	c := v.state.Configuration(v.id)
	if c == nil || c.Owner == v.r.self {
		return false
	}
	others := 0
	for _, m := range c.InSync {
		if l := v.state.Lease(m.Node); m.Node != v.r.self && l != nil && !l.Expired {
			others++
		}
	}
	return others > len(c.Replicas)/2
}
