package main

import (
	"fmt"
	"slices"
)

// This file formats the README's figures.

// headlines are the keys of the workloads on one node that the README shows: the usual ones, and the weakest.
var headlines = []string{"read-memory", "read-disk", "commit-alone", "write-4k", "write-64k"}

func (r *Report) steadySummary() section {
	t := table{{"Nodes", "Workload", "Queue depth", "iSER", "TCP", "TCP rate vs. peer"}}
	for w, s := range r.measured(owner) {
		if w.inClusterTable() {
			t = append(t, []string{"3", w.name, fmt.Sprint(w.depth), w.rate(r.series(w, ownerISER)), w.rate(s), number(s.ratio(r.series(w, peerCeph)))})
		}
	}
	for w, s := range r.measured(ours) {
		if slices.Contains(headlines, w.key) {
			t = append(t, []string{"1", w.name, fmt.Sprint(w.depth), "-", w.rate(s), number(s.ratio(r.series(w, peerTgt)))})
		}
	}
	out := marked("summary steady", []table{t}, r.Notes...)
	for w, s := range r.measured(fullCache) {
		if w.mode == skewed {
			out.about = append(out.about, fmt.Sprintf("With ten times as much data as read cache, skewed 4 KiB reads get %s.", w.rate(s)))
		}
	}
	return out
}
