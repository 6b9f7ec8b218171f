package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
)

func TestLinkVerdicts(t *testing.T) {
	for name, c := range map[string]struct {
		nodes, links string // each link is the node that reports it, and its peer
		want         string
	}{
		"one port":                   {"u u u", "01 02 10 20", "0"},
		"only its own probes fail":   {"u u u", "01 02", "0"},
		"only its peers' probes":     {"u u u", "10 20", "0"},
		"one link":                   {"u u u", "01 10", ""},
		"all links":                  {"u u u", "01 02 12", ""},
		"a node is down":             {"u u x", "01 02 12", ""},
		"it has no lease":            {"x u u", "10 20", ""},
		"two ports of five":          {"u u u u u", "01 02 03 04 12 13 14", "01"},
		"two of its four links fail": {"u u u u u", "01 02", "0"},
	} {
		s, seen := town(t, c.nodes)
		reports := map[uuid.UUID]Report{}
		for _, n := range s.Nodes {
			reports[n.ID] = Report{Latency: Latency{Narrow: map[uuid.UUID]time.Duration{}}}
		}
		for _, l := range strings.Fields(c.links) {
			reports[nodeID(int(l[0]-'0'))].Latency.Narrow[nodeID(int(l[1]-'0'))] = 5 * time.Second
		}
		now, got := time.Now(), ""
		r := newJudge(now, nil).rule(now, s, reports, seen)
		for i, n := range s.Nodes {
			if r.verdicts[n.ID].Cause == CauseLinks {
				got += fmt.Sprint(i)
			}
		}
		if got != c.want {
			t.Errorf("%s: blames %q, want %q", name, got, c.want)
		}
	}
}

// The links of a shared fault fail and recover a few seconds apart.
func TestLinkVerdictsTolerateSkew(t *testing.T) {
	s, seen := town(t, "u u u")
	j := newJudge(time.Unix(0, 0), nil)
	for second := range 60 {
		reports := map[uuid.UUID]Report{}
		for _, l := range []struct{ from, to, begins, ends int }{{0, 1, 0, 40}, {2, 0, 0, 40}, {1, 2, 2, 30}} {
			if second > l.begins && second < l.ends {
				took := time.Duration(second-l.begins) * time.Second
				reports[nodeID(l.from)] = Report{Latency: Latency{Narrow: map[uuid.UUID]time.Duration{nodeID(l.to): took}}}
			}
		}
		if r := j.rule(time.Unix(int64(second), 0), s, reports, seen); len(r.verdicts) > 0 {
			t.Fatalf("at %d s: %v", second, r.verdicts)
		}
	}
}

func TestFaultsMoveVolumesOnlyToBetterNodes(t *testing.T) {
	for name, c := range map[string]struct {
		nodes, volume string
		cause         Cause
		better        []int
		want          int // the next owner of the first volume; 0 if it stays
	}{
		"one peer passes":         {"u u u", "0 1 2", CauseBucket, []int{2}, 2},
		"no peer passes":          {"u u u", "0 1 2", CauseBucket, nil, 0},
		"it is out of sync":       {"u u u", "0 1 2+", CauseBucket, []int{2}, 0},
		"it is a witness":         {"u u w", "0 1 2", CauseBucket, []int{2}, 0},
		"it is slow":              {"u u s", "0 1 2", CauseKey, []int{2}, 2},
		"it is in maintenance":    {"u x m", "0 1 2", CauseBucket, []int{2}, 2},
		"a failed cache can wait": {"u x m", "0 1 2", CauseDisk, []int{2}, 0},
	} {
		s, seen := town(t, c.nodes, c.volume, c.volume)
		f := Fault{Verdict: Verdict{Cause: c.cause}, Volumes: []uuid.UUID{s.Volumes[0].ID}}
		for _, i := range c.better {
			f.Better = append(f.Better, nodeID(i))
		}
		var b balance
		b.rulings = newJudge(time.Now(), nil).rule(time.Now(), s, map[uuid.UUID]Report{nodeID(0): {Faults: []Fault{f}}}, seen)
		var got, want []uuid.UUID
		for _, m := range b.owners(s, seen, false) {
			got = append(got, m.Volume, m.Owner)
		}
		if c.want > 0 {
			want = []uuid.UUID{s.Volumes[0].ID, nodeID(c.want)}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: moves %v, want %v", name, got, want)
		}
	}
}

func TestVerdictsOutlastAnElection(t *testing.T) {
	s, seen := town(t, "u u u")
	now := time.Now()
	j := newJudge(now, map[uuid.UUID]Verdict{nodeID(0): {Cause: CauseBucket}, nodeID(1): {Cause: CauseLinks}})
	if r := j.rule(now, s, nil, seen); len(r.verdicts) != 2 {
		t.Errorf("before any report: %v", r.verdicts)
	}
	if r := j.rule(now.Add(firstProbation), s, map[uuid.UUID]Report{nodeID(0): {}}, seen); len(r.verdicts) != 0 {
		t.Errorf("after a report without faults: %v", r.verdicts)
	}
}
