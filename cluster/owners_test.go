package cluster

import (
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// reported gives the leader one report from each node.
func reported(s *meta.State, use func(c *meta.Configuration, node uuid.UUID) VolumeUse) map[uuid.UUID]Report {
	all := map[uuid.UUID]Report{}
	for _, n := range s.Nodes {
		all[n.ID] = Report{CacheBytes: 1 << 30, Volumes: map[uuid.UUID]VolumeUse{}}
	}
	for _, c := range s.Configurations {
		for _, m := range c.InSync {
			all[m.Node].Volumes[c.Volume] = use(c, m.Node)
		}
	}
	return all
}

func TestBalanceFollowsDemandAndWaitsForWarmth(t *testing.T) {
	for name, x := range map[string]struct {
		use   VolumeUse // of both volumes of node 0
		moves bool
	}{
		"load":      {VolumeUse{Load: 5000, HotBytes: leastHot}, true},
		"hot bytes": {VolumeUse{HotBytes: 500 << 20}, true},
		"a trickle": {VolumeUse{Load: 50, HotBytes: 20 << 20}, false},
	} {
		s, seen := town(t, "u u u", "0 1 2", "0 1 2", "1 0 2", "1 0 2", "2 0 1")
		b, now := balance{moves: 4, lost: 10 * time.Minute}, time.Now()
		b.reports = reported(s, func(c *meta.Configuration, node uuid.UUID) VolumeUse {
			if node == c.Owner && node == nodeID(0) {
				return x.use
			}
			return VolumeUse{}
		})
		for range 60 {
			if now = now.Add(time.Minute); b.look(now, s, seen) != nil {
				t.Fatalf("%s: a volume moves to a cold cache", name)
			}
		}
		for volume, node := range b.successors(s) {
			b.reports[node].Volumes[volume] = VolumeUse{Warm: true}
		}
		c := b.look(now.Add(time.Second), s, seen)
		if (c != nil) != x.moves || x.moves && !slices.Equal(c.HandOver.Moves, []meta.Move{{Volume: s.Volumes[0].ID, Version: 1, Owner: nodeID(2)}}) {
			t.Errorf("%s: with warm successors, the plan is %v", name, b.planned)
		}
	}
}

func TestFailoverPrefersAWarmCache(t *testing.T) {
	s, _ := town(t, "x u u", "0 1 2", "2 0 1")
	u := usage{reports: reported(s, func(*meta.Configuration, uuid.UUID) VolumeUse { return VolumeUse{} })}
	u.reports[nodeID(2)].Volumes[s.Volumes[0].ID] = VolumeUse{HotBytes: 1 << 28}
	w, now := make(steward), time.Now()
	w.lead(now, s)
	w.begin(now, s)
	if got := w.look(now, s, true, &u).TakeOver.Moves[0].Owner; got != nodeID(2) {
		t.Errorf("node %s takes over", numbers([]uuid.UUID{got}))
	}
}
