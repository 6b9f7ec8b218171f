package cluster

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/internal/testtier"
)

// stalling is a node's state in one second.
type stalling struct {
	disk, link, cpu time.Duration // added to its probes
	lapse           time.Duration // that ends in this second
	busy, down, old bool          // old: it runs a release that reports no stalls
}

// stallVerdicts plays a cluster second by second, with a new leader at 135 s. It returns for each
// node the seconds at which it became slow or recovered.
func stallVerdicts(nodes, seconds int, at func(node, second int) stalling) [][]int {
	type process struct {
		began            time.Time
		disk, cpu, lease stallLog
		links            []stallLog
	}
	s, d := new(meta.State), slowDetector{}
	for i := range nodes {
		s.Nodes = append(s.Nodes, &meta.Node{ID: uuid.UUID{byte(i + 1)}, State: meta.Up})
	}
	running, changes := make([]*process, nodes), make([][]int, nodes)
	for second := range seconds {
		now, reports, states := time.Unix(int64(second), 0), map[uuid.UUID]Report{}, make([]stalling, nodes)
		for i := range states {
			if states[i] = at(i, second); states[i].down {
				running[i], states[i].link = nil, time.Second
			}
		}
		for i, x := range states {
			if x.down {
				continue
			}
			if running[i] == nil {
				running[i] = &process{began: now, links: make([]stallLog, nodes)}
			}
			p := running[i]
			p.disk.sample(now, x.disk)
			p.cpu.sample(now, x.cpu)
			if x.lapse > 0 {
				p.lease.add(now.Add(-x.lapse), now)
			}
			r := Report{Stalls: &Stalls{now.Sub(p.began), p.disk.recent(now), p.cpu.recent(now), map[uuid.UUID][]Stall{}, p.lease.recent(now)}}
			for k, peer := range s.Nodes {
				if k != i {
					p.links[k].sample(now, x.link+states[k].link)
					r.Stalls.Links[peer.ID] = p.links[k].recent(now)
				}
			}
			if x.busy {
				r.Latency.DiskRate = 200 << 20
			}
			if x.old {
				r.Stalls = nil
			}
			reports[s.Nodes[i].ID] = r
		}
		if second == 135 {
			d = slowDetector{slow: d.slow}
		}
		slow := d.judge(now, s, reports)
		for i, n := range s.Nodes {
			if was := len(changes[i])%2 == 1; was != (slow[n.ID] != "") {
				changes[i] = append(changes[i], second)
			}
		}
	}
	return changes
}

func TestStallVerdicts(t *testing.T) {
	const brief, long = 200 * time.Millisecond, 3 * time.Second
	// The ninth brief stall, or the third long one, gives the verdict. It ends 40 s after the last.
	afterBrief, afterLong := []int{90, 184}, []int{110, 179}
	for name, c := range map[string]struct {
		nodes, affected int
		fault           stalling // from 50 s to 150 s
		every           int      // seconds
		first, last     stalling // of those nodes, at all other times
		want            []int    // for the affected nodes
	}{
		"lossy link":              {nodes: 3, affected: 1, fault: stalling{link: brief}, every: 5, want: afterBrief},
		"flapping link":           {nodes: 3, affected: 1, fault: stalling{link: long}, every: 30, want: afterLong},
		"stalling disk":           {nodes: 3, affected: 1, fault: stalling{disk: brief}, every: 5, want: afterBrief},
		"paused process":          {nodes: 3, affected: 1, fault: stalling{cpu: long}, every: 30, want: afterLong},
		"lapsing lease":           {nodes: 3, affected: 1, fault: stalling{lapse: long}, every: 30, want: afterLong},
		"two links of five":       {nodes: 5, affected: 2, fault: stalling{link: brief}, every: 5, want: afterBrief},
		"one of five is down":     {nodes: 5, affected: 1, fault: stalling{link: brief}, every: 5, last: stalling{down: true}, want: afterBrief},
		"an older peer":           {nodes: 3, affected: 1, fault: stalling{link: brief}, every: 5, last: stalling{old: true}, want: afterBrief},
		"busy, with long stalls":  {nodes: 3, affected: 1, fault: stalling{disk: long, busy: true}, every: 30, first: stalling{busy: true}, want: afterLong},
		"busy, with brief stalls": {nodes: 3, affected: 1, fault: stalling{disk: brief, busy: true}, every: 5, first: stalling{busy: true}},
		"two stalls":              {nodes: 3, affected: 1, fault: stalling{disk: 20 * time.Second}, every: 50},
		"one long gap":            {nodes: 3, affected: 1, fault: stalling{link: long}, every: 1},
		"all links":               {nodes: 3, affected: 3, fault: stalling{link: long, lapse: long}, every: 10},
		"most disks":              {nodes: 3, affected: 2, fault: stalling{disk: brief}, every: 5},
		"the only link":           {nodes: 2, affected: 1, fault: stalling{link: long}, every: 10},
		"the only link left":      {nodes: 3, affected: 1, fault: stalling{link: long}, every: 10, last: stalling{down: true}},
		"restarts":                {nodes: 3, affected: 1, fault: stalling{down: true}, every: 5},
		"restarts of both peers":  {nodes: 3, affected: 2, fault: stalling{down: true}, every: 5},
	} {
		for node, got := range stallVerdicts(c.nodes, 250, func(node, second int) stalling {
			due := second >= 50 && second < 150 && (second-50)%c.every == 0
			switch {
			case node < c.affected && due:
				return c.fault
			case node == 0:
				return c.first
			case node == c.nodes-1:
				return c.last
			}
			return stalling{}
		}) {
			var want []int
			if node < c.affected {
				want = c.want
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s: the verdict on node %d changes at %v s, want %v", name, node, got, want)
			}
		}
	}
}

// A leader whose disk stalls can cost a follower its lease.
func TestStallsOfPeersExcuseLapses(t *testing.T) {
	changes := stallVerdicts(3, 200, func(node, second int) stalling {
		if second%30 > 0 {
			return stalling{}
		}
		return []stalling{{lapse: 3 * time.Second}, {disk: 3 * time.Second}, {}}[node]
	})
	if len(changes[0]) > 0 || len(changes[1]) == 0 {
		t.Errorf("verdicts change at %v s, want only the second node's", changes)
	}
}

func TestStallsLengthenProbation(t *testing.T) {
	got := stallVerdicts(3, 1200, func(node, second int) (x stalling) {
		if node == 0 && second%100 == 50 {
			x.link = 3 * time.Second
		}
		return x
	})[0]
	if want := []int{250, 289, 350, 419, 450}; !slices.Equal(got, want) {
		t.Errorf("the verdict changes at %v s, want %v", got, want)
	}
}

// All nodes stall at random, and one of them twice as often.
func TestStallsInNoiseGiveNoVerdict(t *testing.T) {
	testtier.SlowUnderRace(t)
	rng := rand.New(rand.NewPCG(1, 0))
	for _, every := range []int{10, 60, 200} {
		changes := stallVerdicts(3, 900, func(node, _ int) stalling {
			noise := func() time.Duration {
				if rng.IntN(every) < []int{2, 1, 1}[node] {
					return 300 * time.Millisecond
				}
				return 0
			}
			return stalling{disk: noise(), link: noise(), cpu: noise()}
		})
		if len(slices.Concat(changes...)) > 0 {
			t.Errorf("with a stall every %d s, verdicts change at %v s", every, changes)
		}
	}
}
