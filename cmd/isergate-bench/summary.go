package main

import (
	"fmt"
	"slices"
	"strings"
)

// This file formats the README's figures.

// headlines are the keys of the workloads that the README shows: the usual ones, and the weakest.
var headlines = []string{"read-memory", "read-disk", "commit-alone", "write-4k", "write-64k"}

func (r *Report) steadySummary() section {
	t := table{{"Workload", "Queue depth", ours, "Rate vs. tgt"}}
	for w, s := range r.measured(ours) {
		if slices.Contains(headlines, w.key) {
			t = append(t, []string{w.name, fmt.Sprint(w.depth), w.rate(s), number(s.ratio(r.series(w, peerTgt)))})
		}
	}
	out := marked("summary steady", []table{t})
	for w, s := range r.measured(fullCache) {
		if w.mode == skewed {
			out.about = append(out.about, fmt.Sprintf("With ten times as much data as read cache, skewed 4 KiB reads get %s.", w.rate(s)))
		}
	}
	return out
}

func (r *Report) fleetSummary() section {
	s := marked("summary fleet", nil)
	for _, t := range r.Fleet {
		if strings.HasPrefix(t.Task, singleFailover) {
			s.about = append(s.about, fmt.Sprintf("When a cluster node was killed, writes to one of its volumes paused for %.1f s.", t.Seconds))
		} else if t.Task == fleetFailover {
			s.about = append(s.about, fmt.Sprintf("All %d had taken a write after %.1f s.", r.Options.Volumes, t.Seconds))
		}
	}
	return s
}

// agedSummary describes the largest volume.
func (r *Report) agedSummary() section {
	if len(r.Aged) == 0 {
		return marked("summary aged", nil)
	}
	v := r.Aged[len(r.Aged)-1]
	return marked("summary aged", nil,
		fmt.Sprintf("In the engine alone, a [%d GiB volume](%s#aged-volumes) that is fragmented into %s million pieces takes random writes at %s× the rate of a new one.",
			v.GiB, performancePage, v.millionExtents(), number(v.Metrics[agedRate])),
		fmt.Sprintf("A snapshot of a small change takes %s s, a clone %s s, and a restore %s s.",
			number(v.Metrics[agedSnapshot]), number(v.Metrics[agedClone]), number(v.Metrics[agedRestore])))
}
