package replicator

import (
	"slices"
	"time"

	"github.com/isergate/isergate/cluster/meta"
)

// asleep reports whether no node has a volume to visit.
func (w *world) asleep() bool {
	return !slices.ContainsFunc(w.nodes, func(n *node) bool {
		return slices.ContainsFunc(n.running(), func(s *store) bool { return s.volume.awake.Load() })
	})
}

// checkIdleCost counts the visits of served volumes while leases are renewed and one volume changes.
func (w *world) checkIdleCost() {
	visits := func() (sum int64) {
		for _, n := range w.nodes {
			sum += n.visits.Swap(0)
		}
		return sum
	}
	w.until("an idle volume is not visited", func() bool {
		w.until("all volumes are idle", w.asleep)
		visits()
		w.council.update(func(s *meta.State) {
			v := *s.Volumes[0]
			v.SizeBytes++
			meta.Put(&s.Volumes, &v)
		})
		time.Sleep(testLease + testLease/2)
		return visits() == 1 && w.owner(0) != nil // still served, under a later lease
	})
}
