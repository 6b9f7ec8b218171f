package testsite

// MemoryHits returns the reads that a running node has served from the read cache's memory.
func (n *Node) MemoryHits() int {
	families, _ := n.Parts.Registry.Gather() // an error leaves the other families
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == "isergate_readcache_hits_total" && m.GetLabel()[0].GetValue() == "memory" {
				return int(m.GetCounter().GetValue())
			}
		}
	}
	return 0
}
