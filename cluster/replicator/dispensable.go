package replicator

// Dispensable reports whether the volume stays available without this node's replica: another node
// owns it, and the other in-sync replicas that are online are a majority. The engine asks before it
// gives up a replica that cannot follow its bucket.
func (v *Volume) Dispensable() bool {
	w := v.r.view.Load()
	if w == nil {
		return false
	}
	c := w.state.Configuration(v.id)
	if c == nil || c.Owner == v.r.self {
		return false
	}
	others := 0
	for _, m := range c.InSync {
		if l := w.state.Lease(m.Node); m.Node != v.r.self && l != nil && !l.Expired {
			others++
		}
	}
	return others > len(c.Replicas)/2
}
