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

// probed is what a node's probes take in one second, in milliseconds, and how busy it is.
type probed struct {
	disk, link, late int
	read             int // negative: the node is of an older release, and reports none
	rate, load       int64
}

// verdictChanges plays a cluster second by second, with a new leader at 100 s. It returns for each
// node the seconds at which it became slow or recovered.
func verdictChanges(nodes, seconds int, at func(node, second int) probed) [][]int {
	s, d := new(meta.State), slowDetector{}
	for i := range nodes {
		s.Nodes = append(s.Nodes, &meta.Node{ID: uuid.UUID{byte(i + 1)}, State: meta.Up})
	}
	probers, changes := make([]Prober, nodes), make([][]int, nodes)
	took := func(ms int) time.Duration { return time.Duration(ms)*time.Millisecond + 100*time.Microsecond }
	for second := range seconds {
		reports := map[uuid.UUID]Report{}
		for i, n := range s.Nodes {
			p, x := &probers[i], at(i, second)
			p.syncs, p.scheduling, p.diskRate = p.syncs.with(took(x.disk)), p.scheduling.with(took(x.late)), x.rate
			if p.reads = p.reads.with(took(x.read)); x.read < 0 {
				p.reads = nil
			}
			if p.links == nil {
				p.links = map[uuid.UUID]window{}
			}
			for k, peer := range s.Nodes {
				if k != i {
					p.links[peer.ID] = p.links[peer.ID].with(took(x.link + at(k, second).link))
				}
			}
			reports[n.ID] = Report{Latency: p.Latency(), Volumes: map[uuid.UUID]VolumeUse{{}: {Load: x.load}}}
		}
		if second == 100 {
			d, reports = slowDetector{slow: d.slow}, nil
		}
		slow := d.judge(time.Unix(int64(second), 0), s, reports)
		for i, n := range s.Nodes {
			if was := len(changes[i])%2 == 1; was != (slow[n.ID] != "") {
				changes[i] = append(changes[i], second)
			}
		}
	}
	return changes
}

func TestSlowNodeVerdicts(t *testing.T) {
	for name, c := range map[string]struct {
		nodes, affected int
		fault           probed // from 50 s to 150 s; 3 s later on each further node
		blamed          bool
	}{
		"disk":                      {3, 1, probed{disk: 200}, true},
		"reads":                     {3, 1, probed{read: 200}, true},
		"all read slowly":           {3, 3, probed{read: 200}, false},
		"busy with reads":           {3, 1, probed{read: 80, rate: 200 << 20}, false},
		"link":                      {3, 1, probed{link: 30}, true},
		"two disks of five":         {5, 2, probed{disk: 30}, true},
		"two links of five":         {5, 2, probed{link: 30}, true},
		"one disk of two":           {2, 1, probed{disk: 200}, true},
		"busy and very slow":        {3, 1, probed{disk: 200, load: 9000}, true},
		"the only link":             {2, 1, probed{link: 200}, false},
		"all disks":                 {3, 3, probed{disk: 200}, false},
		"all links":                 {5, 5, probed{link: 200}, false},
		"most disks":                {3, 2, probed{disk: 200}, false},
		"a cheaper disk":            {3, 1, probed{disk: 15}, false},
		"short of CPU":              {3, 1, probed{disk: 200, link: 200, late: 50}, true},
		"all short of CPU":          {3, 3, probed{disk: 200, link: 200, late: 50}, false},
		"a little short of CPU":     {3, 1, probed{disk: 70, link: 70, late: 15}, false},
		"its own work uses the CPU": {3, 1, probed{late: 50, load: 9000}, false},
		"busy with commands":        {3, 1, probed{disk: 80, link: 80, load: 9000}, false},
		"busy in the background":    {3, 1, probed{disk: 80, rate: 200 << 20}, false},
	} {
		for node, got := range verdictChanges(c.nodes, 250, func(node, second int) probed {
			if second -= 3 * node; node < c.affected && second >= 50 && second < 150 {
				return c.fault
			}
			return probed{}
		}) {
			var want []int
			if c.blamed && node < c.affected {
				want = []int{62 + 3*node, 182 + 3*node}
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s: the verdict on node %d changes at %v s, want %v", name, node, got, want)
			}
		}
	}
}

func TestReadsAreNotComparedWithOlderReleases(t *testing.T) {
	got := verdictChanges(3, 90, func(node, _ int) probed {
		if node == 0 {
			return probed{read: 200}
		}
		return probed{read: -1}
	})
	if len(slices.Concat(got...)) > 0 {
		t.Errorf("verdicts change at %v s", got)
	}
}

func TestSlowNodeDoesNotFlap(t *testing.T) {
	for name, c := range map[string]struct{ bad, good, changes int }{
		"around the limit": {25, 15, 1},
		"on and off":       {200, 0, 5},
	} {
		got := verdictChanges(3, 3600, func(node, second int) probed {
			switch {
			case node > 0 || second < 120:
				return probed{}
			case second%120 < 30:
				return probed{disk: c.bad}
			}
			return probed{disk: c.good}
		})[0]
		if len(got) != c.changes {
			t.Errorf("%s: the verdict changes at %v s, want %d changes", name, got, c.changes)
		}
	}
}

// On an overloaded machine, half of all probes are delayed, and three times as long on one node.
func TestSlowNodeIsNotFoundInNoise(t *testing.T) {
	testtier.SlowUnderRace(t)
	rng := rand.New(rand.NewPCG(1, 0))
	changes := verdictChanges(3, 10000, func(node, _ int) probed {
		noise := func() int { return rng.IntN(2) * rng.IntN([]int{600, 200, 200}[node]) }
		return probed{disk: noise(), link: noise(), late: noise()}
	})
	if len(slices.Concat(changes...)) > 0 {
		t.Errorf("verdicts change at %v s", changes)
	}
}
