package cluster

import (
	"cmp"
	"math"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/internal/scratchname"
)

const (
	// leastHot is the smallest working set for which a warm cache matters.
	leastHot = 1 << 20
	// lightLoad is the least load that counts as a node's full share, so that a trickle moves nothing.
	lightLoad = 1000
)

// usage is what a leader knows from the nodes' reports.
type usage struct {
	rulings
	reports  map[uuid.UUID]Report
	demand   map[uuid.UUID]demand // moving averages by volume, kept across its owners
	observed time.Time
}

// demand is what volumes ask of their owner.
type demand struct{ load, hot float64 }

// observe updates the averages, whose time constant is window.
func (u *usage) observe(now time.Time, s *meta.State, window time.Duration) {
	weight := 1 - math.Exp(-now.Sub(cmp.Or(u.observed, now)).Seconds()/window.Seconds())
	next := make(map[uuid.UUID]demand, len(u.demand))
	for _, c := range s.Configurations {
		d, use := u.demand[c.Volume], u.of(c, c.Owner)
		d.load += weight * (float64(use.Load) - d.load)
		d.hot += weight * (float64(use.HotBytes) - d.hot)
		if use.Load > 0 || d.load >= 1 || d.hot >= 1 {
			next[c.Volume] = d
		}
	}
	u.demand, u.observed = next, now
}

func (u *usage) of(c *meta.Configuration, node uuid.UUID) VolumeUse {
	return u.reports[node].Volumes[c.Volume]
}

// warm reports whether a volume can move to a node without losing its cache. Older releases warm
// every replica, and report nothing.
func (u *usage) warm(s *meta.State, c *meta.Configuration, node uuid.UUID) bool {
	return u.of(c, c.Owner).HotBytes < leastHot || u.of(c, node).Warm || s.Node(node).Knows < meta.LevelFormat5
}

// heir is meta.State.Successor that avoids faulty nodes first, and cold caches second.
func (u *usage) heir(s *meta.State, c *meta.Configuration, owned map[uuid.UUID]int) uuid.UUID {
	const coldRank, faultRank = 1 << 24, 1 << 25 // above any number of volumes
	var warmest int64
	for _, m := range c.InSync {
		if m.Node != c.Owner && s.MayOwn(c, m.Node) {
			warmest = max(warmest, u.of(c, m.Node).HotBytes)
		}
	}
	ranks := make(map[uuid.UUID]int, len(c.InSync))
	for _, m := range c.InSync {
		ranks[m.Node] = owned[m.Node] + faultRank*u.handicap(c.Volume, m.Node)
		if warmest >= leastHot && u.of(c, m.Node).HotBytes < warmest/2 {
			ranks[m.Node] += coldRank
		}
	}
	return s.Successor(c, ranks)
}

// isScratch reports whether a volume belongs to "doctor --exercise". It visits each node for a minute
// or two, which is no reason to move other volumes.
func isScratch(v *meta.Volume) bool {
	_, ok := scratchname.Parse(v.Name)
	return ok
}

// shares is how ownership is spread over the nodes, counting the moves that are decided.
type shares struct {
	*usage
	scratch             map[uuid.UUID]bool // volumes that do not count
	owned               map[uuid.UUID]int
	sums                map[uuid.UUID]demand // by node
	meanOwned, meanLoad float64
	meanCache           float64
}

func (u *usage) shares(s *meta.State, servers places) *shares {
	h := &shares{usage: u, scratch: map[uuid.UUID]bool{}, owned: map[uuid.UUID]int{}, sums: map[uuid.UUID]demand{}}
	var load, cache, reporting float64
	for i, c := range s.Configurations {
		if isScratch(s.Volumes[i]) {
			h.scratch[c.Volume] = true
			continue
		}
		h.add(c.Volume, cmp.Or(c.Wanted, c.Owner), 1)
		load += u.demand[c.Volume].load
	}
	for _, x := range servers {
		if size := u.reports[x.ID].CacheBytes; size > 0 {
			cache, reporting = cache+float64(size), reporting+1
		}
	}
	n := float64(max(1, len(servers)))
	h.meanOwned, h.meanLoad, h.meanCache = max(1, float64(len(s.Volumes)-len(h.scratch))/n), max(lightLoad, load/n), cache/max(1, reporting)
	return h
}

func (h *shares) add(volume, node uuid.UUID, times int) {
	if h.scratch[volume] {
		return
	}
	d, sum := h.demand[volume], h.sums[node]
	h.owned[node] += times
	h.sums[node] = demand{sum.load + float64(times)*d.load, sum.hot + float64(times)*d.hot}
}

func (h *shares) move(volume, from, to uuid.UUID) {
	h.add(volume, from, -1)
	h.add(volume, to, 1)
}

// gain is positive only if a move lowers the sum of the squares of all nodes' shares of volumes,
// load and cache. Moves therefore end under a steady load. Measured shares must also differ by
// margin, a fraction of a full share, so that noise moves nothing.
func (h *shares) gain(volume, from, to uuid.UUID, margin float64) float64 {
	if h.scratch[volume] {
		return 0
	}
	const countWeight = 1.0 / 16 // idle volumes matter less than load
	d, a, b := h.demand[volume], h.sums[from], h.sums[to]
	term := func(size, before, after float64) float64 { return size * (before - after - margin*max(1, before)) }
	gain := countWeight * float64(h.owned[from]-h.owned[to]-1) / (h.meanOwned * h.meanOwned)
	gain += term(d.load/h.meanLoad, (a.load-d.load/2)/h.meanLoad, (b.load+d.load/2)/h.meanLoad)
	if h.meanCache > 0 {
		size := func(node uuid.UUID) float64 { return cmp.Or(float64(h.reports[node].CacheBytes), h.meanCache) }
		gain += term(d.hot/h.meanCache, (a.hot-d.hot/2)/size(from), (b.hot+d.hot/2)/size(to))
	}
	return gain
}
