package main

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
)

// This file formats the README's figures.

// headlines are the keys of the workloads on one node that the README shows: the usual ones, and the weakest.
var headlines = []string{"read-memory", "read-disk", "commit-alone", "write-4k", "write-64k"}

func (r *Report) steadySummary() section {
	cluster := table{{"Three nodes at `quorum`", "Queue depth", "iSER", "TCP", "TCP rate vs. Ceph RBD"}}
	for w, s := range r.measured(owner) {
		if w.inClusterTable() {
			cluster = append(cluster, []string{w.name, fmt.Sprint(w.depth), w.rate(r.series(w, ownerISER)), w.rate(s), number(s.ratio(r.series(w, peerCeph)))})
		}
	}
	t := table{{"One node", "Queue depth", "TCP", "Rate vs. tgt"}}
	for w, s := range r.measured(ours) {
		if slices.Contains(headlines, w.key) {
			t = append(t, []string{w.name, fmt.Sprint(w.depth), w.rate(s), number(s.ratio(r.series(w, peerTgt)))})
		}
	}
	out := marked("summary steady", []table{cluster, t}, r.Notes...)
	for w, s := range r.measured(fullCache) {
		if w.mode == skewed {
			out.about = append(out.about, fmt.Sprintf("With ten times as much data as read cache, skewed 4 KiB reads get %s.", w.rate(s)))
		}
	}
	for _, event := range []struct {
		signal syscall.Signal
		text   string
	}{{syscall.SIGSTOP, "froze"}, {syscall.SIGKILL, "was killed"}} {
		var own, others float64
		for w, s := range r.pauses(owner) {
			if faults[w.key].signal == event.signal {
				own, others = max(own, s.Median.Max), max(others, s.Median.OthersMax)
			}
		}
		if own > 0 {
			out.about = append(out.about, fmt.Sprintf("When a node %s, writes to its volume paused for up to %s, and those to other nodes' volumes for up to %s.", event.text, seconds(own), seconds(others)))
		}
	}
	return out
}

func (r *Report) fleetSummary() section {
	s := marked("summary fleet", nil)
	for _, t := range r.Fleet {
		if lease, found := strings.CutPrefix(t.Task, fleetFailover); found {
			s.about = append(s.about, fmt.Sprintf("When the owner of %d volumes was killed, all had taken a write after %.1f s, with a lease of %s.", r.Options.Volumes, t.Seconds, lease))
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
