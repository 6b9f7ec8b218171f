package replicator

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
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

// Another node may take over as soon as a shortened lease ends, even if no round has run meanwhile.
func TestShortenedLeaseEndsServiceAtOnce(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		w := newWorld(t, simulated, 1, 1, replication.Options{})
		n := w.nodes[0]
		v := n.running()[0].volume
		w.until("the volume is served", func() bool { return v.Current() == nil })
		time.Sleep(time.Millisecond) // no time passes from here on, so no round runs

		n.seat.lease.Store(&cluster.Lease{From: n.seat.Lease().From})
		if err := v.Current(); !errors.Is(err, cache.ErrStandby) {
			t.Errorf("a read may be answered: %v", err)
		}
		v.mu.Lock()
		defer v.mu.Unlock()
		now := time.Now()
		v.advance(now)
		v.work(now)
		if !v.lapsed {
			t.Error("writes may be acknowledged")
		}
	})
}
