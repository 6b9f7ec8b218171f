package cluster

import (
	"encoding/json"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/internal/scratchname"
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

func TestScratchVolumeDisplacesNoOther(t *testing.T) {
	for name, displaces := range map[string]bool{scratchname.Name{}.String(): false, "isergate-exercise-mine": true} {
		s, seen := town(t, "u u u", "0 1 2", "0 1 2")
		s.Volumes[0].Name, s.Volumes[0].Preferred = name, nodeID(0)
		b := balance{moves: 4, lost: 10 * time.Minute}
		moves, replicas := b.owners(s, seen, true), survey(s, seen).find(nodeID(0)).replicas
		if (moves != nil) != displaces || (replicas == 2) != displaces {
			t.Errorf("beside %s: moves %v, and %d replicas count", name, moves, replicas)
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

func TestFewVolumesSpreadToNewNodes(t *testing.T) {
	w := &country{clockwork: clockwork{T: t, Rand: rand.New(rand.NewPCG(1, 1)), machine: meta.NewMachine()},
		now: time.Unix(0, 0), duties: make(steward), balance: balance{moves: 4, lost: 5 * time.Minute}}
	s, _ := town(t, "u u u u u u u u u", slices.Repeat([]string{"0 1 2"}, 9)...)
	w.update(func(next *meta.State) { next.Nodes = s.Nodes })
	w.step()
	w.update(func(next *meta.State) {
		for _, v := range s.Volumes {
			v.Policy = cache.DefaultPolicy
			meta.Put(&next.Volumes, v)
		}
	})
	for range 200 {
		w.step()
	}
	if s = w.machine.State(); len(s.Owned()) != len(s.Nodes) {
		t.Errorf("not every node owns a volume: %v", s.Loads())
	}
}

func TestUnfitLeaderYields(t *testing.T) {
	for nodes, want := range map[string]change{"u u u": none, "s m u": yield, "m s u": yield, "m m m": none} {
		s, seen := town(t, nodes)
		var servers []raft.Server
		for _, n := range s.Nodes {
			n.Server = n.ID
			servers = append(servers, raft.Server{ID: raft.ServerID(n.ID.String()), Address: raft.ServerAddress(n.ID.String())})
		}
		if how, x := membership(servers, s, nodeID(0), seen); how != want || how == yield && x != servers[2] {
			t.Errorf("%s: %v %v", nodes, how, x)
		}
	}
}

// FuzzReport checks that no report makes a witness or an out-of-sync node the owner.
func FuzzReport(f *testing.F) {
	f.Add([]byte(`{"cache_bytes":-1,"volumes":{"76000000-0000-0000-0000-000000000000":{"load":9000,"hot_bytes":9000000,"warm":true}}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		var r Report
		if json.Unmarshal(text, &r) != nil {
			return
		}
		s, seen := town(t, "u u w", "0 1+ 2", "0 1+ 2")
		b := balance{moves: 4, usage: usage{reports: map[uuid.UUID]Report{nodeID(0): r, nodeID(2): r}, observed: time.Unix(0, 0)}}
		b.observe(time.Unix(60, 0), s, time.Minute)
		if moves, warmed := b.owners(s, seen, true), b.successors(s); len(moves)+len(warmed) > 0 {
			t.Errorf("moves %v, successors %v", moves, warmed)
		}
	})
}
